//! Tests the recipe for lock metrics.

use anyhow::{Result, ensure};
use leasehold_system_tests::{DevNode, programs};

use super::host::Host;
use super::page::{METRICS_HEADING, Recipe};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn opentelemetry_exports_wait_and_hold_times() -> Result<()> {
    let program = Recipe::read_from("reference/clients.md", METRICS_HEADING)?.next_block("python")?;
    let (dev, dir) = (DevNode::start()?, tempfile::tempdir()?);
    let Some(program) = programs::python_command(&program, &["opentelemetry.sdk"], dir.path())? else { return Ok(()) };
    let mut host = Host::start("app", dir.path(), &dev, program)?;
    let (status, output) = (host.wait_for_exit().await?, host.output());
    let expected = ["lock.wait.duration", "lock.hold.duration", r#""outcome": "released""#, r#""lock": "orders""#];
    ensure!(status.success() && expected.iter().all(|text| output.contains(text)), "{status}: {output}");
    Ok(())
}
