//! The leader's tasks, and the code with which other nodes reach and monitor the leader.
//!
//! Commands go through [`forward`] and [`queue`] to the [`proposer`], and linearizable reads through [`read_index`].
//! [`leadership`] tracks the current leader. [`failover`], [`transfer`] and [`priority`] replace it.

pub(crate) mod bootstrap_command;
pub(crate) mod failover;
pub(crate) mod forward;
mod lag;
pub(crate) mod leadership;
pub(crate) mod priority;
pub(crate) mod probe;
pub(crate) mod proposer;
pub(crate) mod queue;
pub(crate) mod read_index;
pub(crate) mod transfer;
