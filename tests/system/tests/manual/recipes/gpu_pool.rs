//! Tests the recipe for a pool of GPUs that grows, loses a GPU and shrinks while its jobs run.

use std::path::Path;

use anyhow::{Result, ensure};
use leasehold_system_tests::DevNode;
use leasehold_system_tests::transcript::IdMap;

use super::host::{Host, wait_for_waiters};
use super::page::{GPU_POOL_HEADING, Recipe};

const LOCK: &str = "gpus";

fn start_job(name: &str, dir: &Path, dev: &DevNode, command: &str) -> Result<Host> {
    Host::start_job(name, dir, dev, ("train", r#"echo "training on [$CUDA_VISIBLE_DEVICES]""#), command)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pool_grows_loses_a_gpu_and_shrinks_without_stopping_a_job() -> Result<()> {
    let mut recipe = Recipe::read(GPU_POOL_HEADING)?;
    let (create, job, grow) = (recipe.next_block("sh")?, recipe.next_block("sh")?, recipe.next_block("sh")?);
    let (exclude, shrink, shrink_output) =
        (recipe.next_block("sh")?, recipe.next_block("sh")?, recipe.next_block("text")?);
    let (dev, dir) = (DevNode::start()?, tempfile::tempdir()?);

    dev.run_shell(&create)?;
    let mut first = start_job("first", dir.path(), &dev, &job)?;
    first.wait_for_output("training on [0,1]").await?;
    let mut second = start_job("second", dir.path(), &dev, &job)?;
    second.wait_for_output("training on [2,3]").await?;
    let mut third = start_job("third", dir.path(), &dev, &job)?;
    wait_for_waiters(&dev, LOCK, 1).await?;

    dev.run_shell(&grow)?;
    third.wait_for_output("training on [4,5]").await?;

    dev.run_shell(&exclude)?;
    let lock = dev.get_lock(LOCK)?;
    ensure!(lock["holder_count"] == 3 && lock["semaphore"]["draining_slots"] == serde_json::json!([2]), "{lock}");
    let mut fourth = start_job("fourth", dir.path(), &dev, &job)?;
    wait_for_waiters(&dev, LOCK, 1).await?;
    // This frees the slots 2 and 3, of which only one is in service.
    second.finish_job().await?;
    ensure!(dev.waiter_count(LOCK) == Some(1), "{}", dev.get_lock(LOCK)?);

    let output = dev.run_shell(&format!("exec 2>&1\n{shrink}"))?;
    IdMap::default().compare(&shrink_output, &output)?;
    third.finish_job().await?;
    ensure!(dev.waiter_count(LOCK) == Some(1), "{}", dev.get_lock(LOCK)?);

    first.finish_job().await?;
    fourth.wait_for_output("training on [0,1]").await?;
    let mut small = start_job("small", dir.path(), &dev, &job.replace("--permits 2", "--permits 1"))?;
    small.wait_for_output("training on [3]").await?;
    small.finish_job().await?;
    fourth.finish_job().await
}
