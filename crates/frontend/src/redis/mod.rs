//! The Redis protocol, for lock libraries that were written for Redis.
//!
//! A request passes through these modules:
//!
//! 1. `connection` reads requests and sends replies, in order and with bounded buffers. `pipeline` decides which
//!    requests may run concurrently.
//! 2. `client` tracks the connection's account and protocol version. `transactions` queues commands between `MULTI` and
//!    `EXEC`.
//! 3. `execute` reads the keys, evaluates the command and submits one log command through [`crate::calls`]. Its module
//!    documentation describes where commands and scripts are authorized.
//!
//! `sentinel` directs clients to an available node, and `connectivity` disconnects clients from a node that has lost
//! contact with its cluster. `drain` moves them away from a node that is about to stop.
//!
//! [`leasehold_redis_semantics`] defines the semantics of commands and scripts, so there is no lock logic here:
//!
//! ```text
//! bytes ─> Decoder ─> parse ─> command or script ─┐
//! local state ─> Entry of each key ───────────────┴─> evaluate ─> reply, one Effect
//!                                                                    │
//!   no effect:  read barrier, evaluate again, send the reply <───────┤
//!   an effect:  one command of the log, then send the reply  <───────┘
//!               (if the keys have changed: read barrier, evaluate again)
//! ```
//!
//! `tests/system/tests/interop/redis_clients.rs` runs the published libraries against a cluster. It uses timestamps and
//! fencing tokens to check the periods in which these and other clients held each lock.

mod accounts;
mod blocking;
mod channel_locks;
mod client;
mod connection;
mod connectivity;
mod drain;
mod errors;
mod execute;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzing;
mod info;
mod listeners;
mod pause_detector;
mod pipeline;
mod policy;
mod rejected_commands;
mod script_cache;
mod sentinel;
mod server;
mod stream;
mod subscriptions;
mod transactions;
mod transport;

pub(crate) use self::connectivity::ClusterConnectivity;
pub use self::listeners::{RedisListener, RedisListeners};
pub(crate) use self::rejected_commands::RejectedCommands;
pub(crate) use self::sentinel::Assignments;
pub(crate) use self::server::{RedisParts, serve};
