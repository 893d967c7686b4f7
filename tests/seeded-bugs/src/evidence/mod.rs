//! Correctness tests that are too slow to run on every commit. They are grouped by kind into tiers ([`long_tiers`]),
//! and each tier is divided into [`Slice`]s that take a few minutes each.
//!
//! A scheduled workflow rotates through them ([`LongTier::slices_for_run`]). The `evidence` program runs all slices or
//! a named subset. It stores the results for the current sources in [`SliceResults`], so that it can resume where it
//! stopped.

mod plan;
mod results;
mod runner;
mod table;

pub use plan::{LongTier, Slice, SliceStep, first_seed, long_tiers};
pub use results::{SliceOutcome, SliceResults, source_fingerprint};
pub use runner::run_slice;
pub use table::summary_table;
