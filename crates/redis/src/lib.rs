//! The part of Redis that lock libraries use: frames, commands, and the small Lua programs that they send as scripts.
//!
//! This crate knows no node, no clock and no socket. It says what a command means:
//!
//! 1. [`Decoder`] takes requests off the bytes of a connection, and [`parse`] makes a [`Command`] of each.
//! 2. [`KeyCommand::evaluate`] gets the state of each key ([`Entry`]), and returns the reply and one [`Effect`].
//!    [`Script`] and [`Transaction`] do the same for many commands.
//! 3. The caller carries the effect out with one replicated command. If the keys have changed since it looked at them,
//!    it looks again and evaluates again. So nothing is ever half done.
//!
//! The tests of this crate and `tests/fuzz` check it alone. `tests/tests/clients/redis_differential.rs` compares its
//! replies with those of a real redis-server, byte for byte, and `differential/known_differences.rs` beside it lists all
//! intended differences.

mod command;
mod effect;
mod entry;
mod keyspace;
mod operation;
mod reply;
mod request;
mod script;
mod text;
mod transaction;

pub use command::{ClientCommand, Command, Hello, KeyCommand, ScriptCommand, SentinelCommand, Subscription, parse};
pub use effect::{CommandRejection, Effect, Evaluation};
pub use entry::{Entry, HeldKey};
pub use reply::{Protocol, Reply};
pub use request::{Decoder, ProtocolError, Request};
pub use script::{Budget, Script, Sha1, sha1};
pub use transaction::Transaction;
