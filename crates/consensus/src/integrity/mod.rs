//! Detects that this node must not vote or serve.

pub(crate) mod divergence;
pub(crate) mod foreign_cluster;
pub(crate) mod log_conflict;
pub(crate) mod retirement;
pub(crate) mod rollback;
