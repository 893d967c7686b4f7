//! Workarounds for bugs in openraft 0.10.0-alpha.37, one per file. Each file names its test and states when it can be
//! removed.

pub(crate) mod commit_bound;
pub(crate) mod heartbeat_sync;
pub(crate) mod late_ack;
pub(crate) mod open_backoff;
pub(crate) mod snapshot_install;
pub(crate) mod stale_quorum;
pub(crate) mod stream_end;
#[cfg(test)]
mod tests;
