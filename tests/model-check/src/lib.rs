//! An exhaustive model check of small scenarios against the real state machine.
//!
//! A [`Scenario`] has up to three clients and two locks. A state consists of the rows of a real
//! [`leasehold_state_machine::StateMachine`], the clients' local state, and all messages ever sent. Each message may be
//! delivered at any time, in any order, any number of times, or never. Clients may crash, calls may be aborted, and
//! time advances in steps. [`check`] visits every reachable state and checks each [`Invariant`]. The checks share no
//! code with the state machine.
//!
//! Clients follow the protocol. A client measures a lease from when it sent the request, and by default uses only the
//! response to its latest call. When a force-release is reported, it looks up which grants it still holds. It never
//! retries a request ID that has been idle for longer than the maximum call duration.
//!
//! A scenario with a [`RepeatedLockPlan`] has no such clients. It models the `Lock` calls of one request instead.
//!
//! States that differ only in unobservable IDs count as one. Which of them is visited first depends on thread
//! scheduling, so state counts can differ between runs by a few in ten thousand.
//!
//! `cargo run --release -p leasehold-model-check --bin model-check` checks all scenarios, and `cargo test -p
//! leasehold-model-check --test scenarios` checks the smaller ones.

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
mod lock_calls;
mod machine_state;
mod message;
mod modes;
mod occupancy;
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
pub use lock_calls::RepeatedLockPlan;
pub use scenario::{
    AcquirePlan, ClientPlan, EXCLUSIVE, LOCK_A, LOCK_B, LOCK_NAMES, LeasePlan, LockIndex, SHARED, Scenario,
    SessionPlan, TaskPlan, permits_mode,
};
pub use seeded::SeededBug;
