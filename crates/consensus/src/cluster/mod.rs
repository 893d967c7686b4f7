//! Membership changes: bootstrap, join, removal and restore.
//!
//! Each data directory has its own Raft id, which is never reused. A node whose directory was wiped has lost the
//! entries that it acknowledged, so it must not vote as the old member. It gets a new Raft id, joins as a learner, and
//! votes once the leader has promoted it ([`admission`]). Operators refer to a node by its node number, whichever
//! directory it runs on.

pub(crate) mod admission;
pub(crate) mod bootstrap;
pub(crate) mod changes;
pub(crate) mod grace_period;
pub(crate) mod init;
pub(crate) mod join;
mod old_nodes;
mod peer_lists;
pub(crate) mod peer_survey;
pub(crate) mod removal_watch;
pub(crate) mod remove;
pub(crate) mod retirement;
pub(crate) mod size_limit;
pub(crate) mod stale_peers;
mod voter_status;
pub(crate) mod waiting_nodes;
