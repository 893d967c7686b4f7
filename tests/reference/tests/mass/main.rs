//! Tests of the state machine with tens of thousands of leases or waiters. They are here because they take a minute
//! without optimization, which is too long for `cargo test`.
#![allow(clippy::unwrap_used, clippy::print_stdout)]

#[path = "../../../../crates/state-machine/tests/state_machine/access_helpers.rs"]
mod access_helpers;
mod bounded_work;
mod expiry;
#[path = "../../../../crates/state-machine/tests/state_machine/log.rs"]
mod log;
mod principals;
#[path = "../../../../crates/state-machine/tests/state_machine/session_helpers.rs"]
mod session_helpers;
