//! Redis protocol tests over real sockets and on virtual time, mostly against a single-node cluster.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod absolute_expiry;
mod access;
mod activity;
mod connection_limits;
mod databases;
mod disconnects;
mod drain;
mod forwarding;
mod handshake;
mod hold_counts;
mod ifeq;
mod keys;
mod lock_scripts;
#[path = "../api/log_capture.rs"]
mod log_capture;
mod no_leader;
mod pipelines;
mod policies;
mod rejection_reports;
mod resp;
mod reused_owners;
mod scripts;
mod sentinel;
#[path = "../api/server.rs"]
#[allow(dead_code, reason = "another suite uses the rest")]
mod server;
mod signal_lists;
#[path = "../../../consensus/tests/nodes/slow_disk.rs"]
mod slow_disk;
mod subscriptions;
#[path = "../api/three_nodes.rs"]
mod three_nodes;
mod tokens;
mod transactions;
#[path = "../../../consensus/tests/nodes/virtual_time.rs"]
mod virtual_time;
mod wire;
