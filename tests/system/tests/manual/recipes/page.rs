//! Reads the recipes from docs/recipes.md.

use std::collections::{BTreeSet, VecDeque};

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::{CodeBlock, code_blocks};
use leasehold_testkit::workspace_root;

/// The recipe headings. Each recipe has its own test.
pub(crate) const SCHEDULER_HEADING: &str = "One scheduler for several hosts";
pub(crate) const APSCHEDULER_HEADING: &str = "A scheduler in the program";
pub(crate) const MIGRATIONS_HEADING: &str = "Migrations at pod startup";
pub(crate) const CRON_HEADING: &str = "Cron jobs and scripts";
pub(crate) const DEPLOY_HEADING: &str = "Deploys and Terraform";
pub(super) const DEPLOY_QUEUE_HEADING: &str = "A deploy queue";
pub(super) const GPU_POOL_HEADING: &str = "A pool of GPUs";
pub(crate) const LEADER_HEADING: &str = "Leader election";
pub(crate) const METRICS_HEADING: &str = "Lock metrics with OpenTelemetry";
pub(super) const CI_HEADING: &str = "Several steps of a CI job";
/// `signals.rs` runs its command, and `tests/run deploy/stops` the whole unit.
const SYSTEMD_HEADING: &str = "A service under systemd";

pub(crate) fn page_code_blocks(page: &str) -> Result<Vec<CodeBlock>> {
    let file = workspace_root().join("docs").join(page);
    Ok(code_blocks(&std::fs::read_to_string(file)?))
}

/// The code blocks of a recipe that have not been used yet.
pub(crate) struct Recipe(VecDeque<CodeBlock>);

impl Recipe {
    pub(crate) fn read(heading: &str) -> Result<Self> {
        Self::read_from("recipes.md", heading)
    }

    /// Reads the part of a recipe that is on another page.
    pub(crate) fn read_from(page: &str, heading: &str) -> Result<Self> {
        Ok(Self(page_code_blocks(page)?.into_iter().filter(|block| block.heading == heading).collect()))
    }

    /// Returns the next block, which must be in `language`.
    pub(crate) fn next_block(&mut self, language: &str) -> Result<String> {
        let next = self.0.pop_front().with_context(|| format!("the recipe has no further {language} block"))?;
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
fn every_recipe_is_tested() -> Result<()> {
    let on_page: BTreeSet<String> = page_code_blocks("recipes.md")?.into_iter().map(|block| block.heading).collect();
    let tested = [
        SCHEDULER_HEADING,
        SYSTEMD_HEADING,
        MIGRATIONS_HEADING,
        CRON_HEADING,
        DEPLOY_HEADING,
        DEPLOY_QUEUE_HEADING,
        GPU_POOL_HEADING,
        CI_HEADING,
        LEADER_HEADING,
    ];
    let tested = BTreeSet::from(tested.map(str::to_owned));
    ensure!(on_page == tested, "the page has {on_page:?}, the tests {tested:?}");
    Ok(())
}
