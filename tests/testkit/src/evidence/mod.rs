//! What shows that Leasehold is correct and takes too long for every commit: [`parts`], each cut into [`Slice`]s of a
//! few minutes.
//!
//! CI runs one slice for each commit, [`of_commit`]; the program `evidence` runs all, or some by name, and goes on
//! where it stopped: what was found of which sources is in [`SliceResults`].

mod plan;
mod results;
mod runner;
mod table;

pub use plan::{LongTier, Slice, SliceStep, long_tiers, slice_for_commit};
pub use results::{SliceOutcome, SliceResults, source_fingerprint};
pub use runner::run_slice;
pub use table::summary_table;
