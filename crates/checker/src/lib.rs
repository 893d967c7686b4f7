//! Checks a cluster from the outside: [`workload`] runs clients, [`history`] holds their calls, and [`checks`] compares
//! those with the invariants in docs/correctness.md.
//!
//! The product and the test rigs share this crate, so it contains no server code. The test kit adds the checks that
//! need the nodes' logs.

pub mod checks;
pub mod clock;
pub mod history;
pub mod workload;
