//! Waits for the programs of `tests/clients` that contend for locks.

use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_testkit::clients::Program;
use leasehold_testkit::cluster::eventually;

/// How long a workload may take to make progress, or to end.
pub(crate) const WORKLOAD_MAX: Duration = Duration::from_secs(90);

/// Waits until each program has reported so many more holds.
pub(crate) async fn progress(programs: &mut [Program], holds: usize, when: &str) -> Result<()> {
    let goals: Vec<usize> = programs.iter().map(|program| program.count() + holds).collect();
    let reached = || {
        let reached = programs.iter_mut().zip(&goals).try_fold(true, |all, (program, goal)| {
            program.still_runs()?;
            Ok::<bool, anyhow::Error>(all && program.count() >= *goal)
        });
        async move { reached.map(|reached| reached.then_some(())).transpose() }
    };
    eventually(WORKLOAD_MAX, "every program takes locks", reached).await.and_then(|done| done).context(when.to_owned())
}
