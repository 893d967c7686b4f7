//! The subset of Redis that lock libraries use: the wire protocol, commands, and small Lua scripts.
//!
//! This crate has no access to nodes, clocks or sockets. It only defines what a command means:
//!
//! 1. [`Decoder`] extracts requests from a connection's bytes, and [`parse`] turns each into a [`Command`].
//! 2. [`KeyCommand::evaluate`] takes the state of each key ([`Entry`]) and returns the reply and one [`Effect`].
//!    [`Script`] and [`Transaction`] do the same for a sequence of commands.
//! 3. The caller applies the effect with one replicated command. If the keys have changed since it read them, it
//!    rereads them and evaluates again, so an effect is never partially applied.
//!
//! This crate's tests and `tests/fuzz` test it in isolation. `tests/system/tests/interop/redis_differential.rs`
//! compares its replies byte for byte with those of a real redis-server, and `differential/known_differences.rs` next
//! to it lists all intentional differences.

mod command;
mod companion;
mod effect;
mod entry;
mod environment;
pub mod glob;
mod keyspace;
pub mod names;
mod operation;
mod reply;
mod request;
mod script;
mod text;
mod transaction;

pub use command::{
    ClientCommand, Command, Hello, KeyCommand, RequestError, ScriptCommand, SentinelCommand, Subscription,
    is_data_command, parse,
};
pub use companion::{CompanionKey, check_script_keys};
pub use effect::{CommandRejection, CountChange, Effect, Evaluation, NewLatch, OWN_CONNECTION_HINT};
pub use entry::{Entry, HeldKey};
pub use environment::Environment;
pub use reply::{Protocol, Reply};
pub use request::{Decoder, ProtocolError, Request};
pub use script::{Budget, Script, Sha1, sha1};
pub use transaction::Transaction;

/// The code of an error in place of which Redis may have executed the command. `ERR` would be unsafe: phpredis returns
/// `false` for it, as for a lock that is held.
pub const ERROR_CODE: &str = "LEASEHOLD";
/// The master name, as in Redis's own examples. Most clients require one.
pub const SENTINEL_MASTER_NAME: &str = "mymaster";
/// The connection name of `leasehold redis move`. With a colon and the version of a move's record after it, the
/// connection can use a closed namespace.
pub const COPY_CLIENT_NAME: &str = "leasehold-copy";
