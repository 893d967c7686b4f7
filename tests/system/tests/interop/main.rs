//! Tests the non-Rust clients, third-party libraries and a browser against real nodes.
//!
//! A test is skipped if its tools are missing. `tests/programs/install` installs them.

mod checker;
mod console;
mod contention;
mod dapr;
mod dapr_sidecars;
mod differential;
mod migration;
mod pinned_versions;
mod redis_clients;
mod redis_differential;
mod rolling_restart;
mod secured;
mod tls_clients;
