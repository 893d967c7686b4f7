//! What a leader does, and how the other nodes know it: the proposer, log time, elections, and reads that a majority
//! confirms.
//!
//! This folder writes and reads through `apply`, and asks other nodes through `peers`. Of `node` it uses only
//! `identity`.

pub(crate) mod clock_probe;
pub(crate) mod debt;
pub(crate) mod founding;
pub(crate) mod hand_over;
pub(crate) mod lag;
pub(crate) mod leader_clock;
pub(crate) mod leader_loss;
pub(crate) mod leadership;
pub(crate) mod present_time;
pub(crate) mod priority;
pub(crate) mod proposer;
pub(crate) mod queue;
pub(crate) mod quorum;
pub(crate) mod read_index;
pub(crate) mod term;
pub(crate) mod unwritten_time;
