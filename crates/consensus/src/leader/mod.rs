//! The leader's tasks, and the code with which other nodes reach and monitor the leader.
//!
//! Commands go through [`forward`] and [`queue`] to the [`proposer`], and linearizable reads through [`read_index`].
//! [`patience`] decides how long commands wait for others on that way.
//! [`leadership`] tracks the current leader. [`failover`] measures each node's progress and decides when to replace
//! the leader, which may take a [`transfer`]. [`assessment`] judges each voter, and [`health`] explains the result.

pub(crate) mod assessment;
pub(crate) mod bootstrap_command;
pub(crate) mod failover;
pub(crate) mod forward;
pub(crate) mod health;
mod lag;
pub(crate) mod leadership;
mod patience;
pub(crate) mod probe;
pub(crate) mod proposer;
pub(crate) mod queue;
pub(crate) mod read_index;
pub(crate) mod transfer;
