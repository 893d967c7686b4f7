//! Waits for progress from the lock contention programs in `tests/programs`.

use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_testkit::cluster::eventually;
use leasehold_testkit::third_party::Program;

/// Time allowed for a workload to make progress or to exit.
pub(crate) const WORKLOAD_TIMEOUT: Duration = Duration::from_secs(90);

/// Waits until each program has reported `holds` more holds.
pub(crate) async fn wait_for_holds(programs: &mut [Program], holds: usize, phase: &str) -> Result<()> {
    let targets: Vec<usize> = programs.iter().map(|program| program.line_count() + holds).collect();
    let reached = || {
        let reached = programs.iter_mut().zip(&targets).try_fold(true, |all, (program, target)| {
            program.ensure_running()?;
            Ok::<bool, anyhow::Error>(all && program.line_count() >= *target)
        });
        async move { reached.map(|reached| reached.then_some(())).transpose() }
    };
    eventually(WORKLOAD_TIMEOUT, "every program takes locks", reached)
        .await
        .and_then(|done| done)
        .context(phase.to_owned())
}
