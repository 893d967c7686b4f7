//! Seeded bugs: patches that each break one rule of the product, and the test suites that must catch them
//! (tests/README.md, "Long tiers").
//!
//! Each file in `tests/seeded-bugs/patches` contains one patch: a header that names the broken rule and the impact on
//! users, followed by a unified diff. Patches are applied to a copy of the sources ([`ScratchWorkspace`]), so the
//! product contains no switches for bugs. [`SuiteRunner`] builds the copy and runs the [`Suite`]s, cheapest first, until
//! one fails.

mod child;
mod patch;
mod report;
mod reproducer;
mod runner;
mod scratch;
mod suite;

use std::path::Path;

use anyhow::{Context, Result, ensure};

pub use patch::{CatchingTests, Patch};
pub use report::SeededBugReport;
pub use reproducer::{FailingSeed, Reproducer, Reproduction, ReproductionReport};
pub use runner::{Detection, PatchVerdict, SuiteRunner};
pub use scratch::ScratchWorkspace;
pub use suite::{SUITES, Suite, TestSelector};

/// Loads all patches, sorted by name.
pub fn load_patches() -> Result<Vec<Patch>> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("patches");
    let mut patches = Vec::new();
    for entry in std::fs::read_dir(&dir).with_context(|| format!("{}", dir.display()))? {
        let path = entry?.path();
        ensure!(path.extension().is_some_and(|extension| extension == "patch"), "{} is not a patch", path.display());
        patches.push(Patch::read(&path)?);
    }
    patches.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(patches)
}
