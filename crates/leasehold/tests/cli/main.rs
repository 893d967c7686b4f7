//! End-to-end tests of the `leasehold` binary.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]
#![cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "some support code is for tests that need Linux"))]

mod access;
mod blocked_output;
mod bundle;
mod certificates;
mod client_scenarios;
mod closed_by_default;
mod cluster_health;
mod cluster_init;
mod commands;
mod commands_cluster;
mod commands_input;
mod commands_sessions;
mod common_usage;
mod connection_errors;
mod credentials;
mod demo;
mod dev_cluster;
mod encryption;
mod frozen_waiters;
mod limits;
mod lock;
#[cfg(target_os = "linux")]
mod lock_descendants;
#[cfg(target_os = "linux")]
mod lock_killed;
mod lock_modes;
mod lock_stop;
mod lock_survivors;
mod lock_terminal;
#[cfg(target_os = "linux")]
mod lock_transparency;
mod manual_answers;
mod metrics_labels;
mod min_hold_and_slots;
mod nested_locks;
mod not_found;
mod observe;
mod pools_and_queues;
mod pty;
mod redis;
mod redis_copy;
mod redis_move;
mod released;
#[cfg(target_os = "linux")]
mod resource_shortages;
mod rollout;
mod serve;
mod settings;
mod setup;
mod shutdown;
mod support;
#[cfg(target_os = "linux")]
mod systemd;
mod top;
mod top_terminal;
mod tracked;
mod unreachable;
mod usage;

fn binary() -> &'static std::path::Path {
    env!("CARGO_BIN_EXE_leasehold").as_ref()
}
