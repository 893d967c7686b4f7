//! The Redis protocol, for lock libraries that were written for Redis.
//!
//! A request goes through these modules:
//!
//! 1. `connection` reads bytes and sends replies, in order and within bounds. `pipeline` says which requests may be
//!    under way together.
//! 2. `client` knows the account and the protocol of the connection. Between `MULTI` and `EXEC`, `transactions` keeps
//!    commands.
//! 3. `execute` looks at the keys, evaluates the command, and submits one command of the log through [`crate::calls`].
//!    Its header describes where commands and scripts are authorized.
//!
//! `sentinel` names a living node to clients that look for one, and `touch` sends clients away from a node that has
//! lost its cluster.
//!
//! [`leasehold_redis`] says what commands and scripts mean, and nothing here decides about locks:
//!
//! ```text
//! bytes ─> Decoder ─> parse ─> command or script ─┐
//! tables of this node ─> Entry of each key ───────┴─> evaluate ─> reply, one Effect
//!                                                                    │
//!   no effect:  read barrier, evaluate again, send the reply <───────┤
//!   an effect:  one command of the log, then send the reply  <───────┘
//!               (if the keys have changed: read barrier, evaluate again)
//! ```
//!
//! `tests/tests/clients/redis_clients.rs` runs the published libraries against a cluster. It judges their holds by times and by
//! fencing tokens, together with those of other clients.

mod accounts;
mod client;
mod cluster_contact;
mod connection;
mod errors;
mod execute;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzing;
mod info;
mod names;
mod pause_detector;
mod pipeline;
mod policy;
mod script_cache;
mod sentinel;
mod server;
mod stream;
mod subscriptions;
mod transactions;

pub(crate) use self::cluster_contact::ClusterContact;
pub(crate) use self::server::serve;
