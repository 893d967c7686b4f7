//! The binary as people call it.
#![allow(clippy::unwrap_used, reason = "a test that gets no answer has failed")]

mod access;
mod bench;
mod bundle;
mod cluster_health;
mod connection_errors;
mod credentials;
mod demo;
mod encryption;
mod everyday;
mod limits;
mod lock;
mod lock_descendants;
mod lock_killed;
mod lock_modes;
mod lock_terminal;
mod lock_transparent;
mod serve;
mod settings;
mod stopping;
mod support;
mod systemd;
mod unreachable;
mod usage;
mod verbs;
mod verbs_cluster;
mod verbs_input;
mod verbs_sessions;
