//! The recipes of the page.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use leasehold_tests::{Fence, fences};

/// Each has a test of its own.
pub(crate) const SCHEDULER: &str = "One scheduler for several hosts";
pub(crate) const MIGRATIONS: &str = "Migrations at pod startup";
pub(crate) const CRON: &str = "Cron jobs and scripts";
pub(crate) const DEPLOY: &str = "Deploys and Terraform";
pub(crate) const LEADER: &str = "Leader election";

/// What a page shows.
pub(crate) fn shown(page: &str) -> Result<Vec<Fence>> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page);
    Ok(fences(&std::fs::read_to_string(file)?))
}

/// The blocks of a recipe that were not used yet.
pub(crate) struct Recipe(VecDeque<Fence>);

impl Recipe {
    pub(crate) fn read(heading: &str) -> Result<Self> {
        Ok(Self(shown("recipes.md")?.into_iter().filter(|fence| fence.heading == heading).collect()))
    }

    /// The next block, which has to be in this language.
    pub(crate) fn next(&mut self, language: &str) -> Result<String> {
        let next = self.0.pop_front().with_context(|| format!("docs/recipes.md has no {language} here any more"))?;
        ensure!(next.language == language, "not {language}, but {}:\n{}", next.language, next.text);
        Ok(next.text)
    }
}

impl Drop for Recipe {
    fn drop(&mut self) {
        assert!(self.0.is_empty() || std::thread::panicking(), "no test runs this: {:?}", self.0);
    }
}

#[test]
fn every_recipe_has_a_test() -> Result<()> {
    let on_page: BTreeSet<String> = shown("recipes.md")?.into_iter().map(|fence| fence.heading).collect();
    let tested = BTreeSet::from([SCHEDULER, MIGRATIONS, CRON, DEPLOY, LEADER].map(str::to_owned));
    ensure!(on_page == tested, "the page has {on_page:?}, the tests {tested:?}");
    Ok(())
}
