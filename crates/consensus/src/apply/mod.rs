//! Applies committed entries to the state, and saves that state in checkpoints and snapshots.
//!
//! The layers above read the state through [`published`]. The leader's clock is in this module because the applier
//! starts it.

pub(crate) mod applier;
pub(crate) mod checkpointer;
pub(crate) mod commit_notices;
pub(crate) mod deferral;
mod leader_clock;
pub(crate) mod log_clock;
pub(crate) mod log_retention;
pub(crate) mod observer;
pub(crate) mod published;
pub(crate) mod recovery;
pub(crate) mod snapshots;
pub(crate) mod state_ahead;
pub(crate) mod state_hashes;
#[cfg(test)]
mod storage_suite;
mod throttle;
mod unlogged_time;
