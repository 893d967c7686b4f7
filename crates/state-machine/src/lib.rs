//! Leasehold's replicated state machine and its storage.
//!
//! Only [`StateMachine::apply`] modifies the state. Its sole input is a log entry: it uses no clock, randomness or I/O.
//! The same entries therefore produce the same state, outcomes, events and state hash on every node. [`storage`] writes
//! checkpoints and snapshots, and [`codec`] encodes and decodes values.

/// Lets unit tests use the integration test helpers, which import this crate by name.
#[cfg(test)]
extern crate self as leasehold_state_machine;

mod access;
pub mod codec;
mod command;
mod containers;
mod event;
mod ids;
mod limit;
mod limits;
mod machine;
mod outcome;
mod redis_move;
mod setting;
mod stats;
pub mod storage;
mod tables;
mod text;
mod tracked;
pub mod validate;
mod view;

pub use access::*;
pub use command::*;
pub use containers::table::set_hash_seed;
pub use event::*;
pub use ids::*;
pub use limit::*;
pub use limits::*;
pub use machine::*;
pub use outcome::*;
pub use redis_move::*;
pub use setting::*;
pub use stats::*;
pub use tables::*;
pub use text::{has_control_chars, truncated};
pub use tracked::*;
pub use view::*;
