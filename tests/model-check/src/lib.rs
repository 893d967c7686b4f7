//! An exhaustive check of small worlds over the real lock table.
//!
//! A [`Scenario`] has up to three clients and two locks. A state consists of the rows of a real
//! [`leasehold_state_machine::StateMachine`], what the clients know, and all messages that were ever sent. Each message
//! may arrive at any time, in any order, any number of times, or never. Clients may stop, calls may break, and time
//! moves in steps. [`check`] visits every state that can be reached, and compares it with the rules of [`Rule`]. They
//! share no code with the machine.
//!
//! Clients are as honest as the contract asks. A client counts a lease from its send, and listens only to its last
//! call. When it is told of losses by force, it looks up which grants it still has. It does not use an id again that it
//! has not sent for longer than a call may take.
//!
//! States that differ only in unknown names count as one. Which of them is met first depends on the threads. So the
//! numbers of two runs can differ by a few in ten thousand.
//!
//! `cargo run --release -p leasehold-model-check --bin model-check` checks all worlds, and `cargo test -p
//! leasehold-model-check --test worlds` the smaller ones.

mod action;
mod checker;
mod checks;
mod client;
mod coverage;
mod deadlocks;
mod delivery;
mod events;
mod fingerprint;
mod invariant;
mod liveness;
mod machine_state;
mod message;
mod modes;
mod outcomes;
mod run;
mod scenario;
pub mod scenarios;
mod seeded;
mod state;
mod trace;
mod transition;
mod view;

pub use checker::{Report, check};
pub use coverage::{Coverage, CoveragePoint};
pub use invariant::{Invariant, Violation};
pub use scenario::{
    AcquirePlan, ClientPlan, EXCLUSIVE, LOCK_A, LOCK_B, LOCK_NAMES, LeasePlan, LockIndex, SHARED, Scenario,
    SessionPlan, TaskPlan, permits,
};
pub use seeded::SeededBug;
