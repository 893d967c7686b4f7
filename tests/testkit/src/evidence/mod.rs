//! What shows that Leasehold is correct and takes too long for every commit: [`parts`], each cut into [`Slice`]s of a
//! few minutes.
//!
//! CI runs one slice for each commit, [`of_commit`]; the program `evidence` runs all, or some by name, and goes on
//! where it stopped: what was found of which sources is in [`Results`].

mod plan;
mod results;
mod runner;
mod table;

pub use plan::{Part, Slice, Step, of_commit, parts};
pub use results::{Outcome, Results, sources};
pub use runner::run;
pub use table::table;
