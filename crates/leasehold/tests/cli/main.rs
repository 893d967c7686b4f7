//! End-to-end tests of the `leasehold` binary.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod access;
mod blocked_output;
mod bundle;
mod certificates;
mod client_scenarios;
mod cluster_health;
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
mod limits;
mod lock;
mod lock_descendants;
mod lock_killed;
mod lock_modes;
mod lock_terminal;
mod lock_transparency;
mod min_hold_and_slots;
mod nested_locks;
mod observe;
mod pty;
mod redis;
mod redis_copy;
mod serve;
mod settings;
mod setup;
mod shutdown;
mod support;
mod systemd;
mod top;
mod tracked;
mod unreachable;
mod usage;

fn binary() -> &'static std::path::Path {
    env!("CARGO_BIN_EXE_leasehold").as_ref()
}
