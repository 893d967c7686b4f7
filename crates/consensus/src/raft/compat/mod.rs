//! Workarounds for bugs in openraft 0.10.2, one per file. Each file names its test and states when it can be removed.

pub(crate) mod commit_bound;
pub(crate) mod heartbeat_sync;
pub(crate) mod lease_renewal;
pub(crate) mod lost_vote;
