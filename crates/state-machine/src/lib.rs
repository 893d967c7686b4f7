//! The replicated lock table of Leasehold, and its storage.
//!
//! Only [`StateMachine::apply`] changes the tables. It takes a log entry and has no clock, no randomness, no input and
//! no output. So the same entries give the same tables, outcomes, events and state hash on every node. [`storage`]
//! writes checkpoints and snapshots, and [`codec`] turns values into bytes and back.

/// Unit tests use the helpers of the integration tests, which import this crate by its name.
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
mod stats;
pub mod storage;
mod tables;
mod text;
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
pub use stats::*;
pub use tables::*;
pub use text::has_control_chars;
pub use view::*;
