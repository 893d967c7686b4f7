//! A node whose files were corrupted while it was down must either exit with an error that names them, or converge to
//! the same state as the other nodes.

use anyhow::{Context, Result, ensure};
use leasehold_testkit::checker::Invariant::{C1, C2, C6, C7, C11};
use leasehold_testkit::cluster::{ExitOrCondition, StatusClient};
use leasehold_testkit::corruption::{Corruption, DataFile, copy_dir};
use rand::RngExt;

use super::harness::{Harness, frequent_snapshot_options, report_outcome};

/// Number of times that each kind of corruption is applied to each file.
const ROUNDS: usize = 1;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_files_are_rejected_or_repaired() -> Result<()> {
    let mut harness =
        Harness::start("corrupt_files_are_rejected_or_repaired", frequent_snapshot_options(10_000_000)).await?;
    for data_file in DataFile::ALL {
        for corruption in Corruption::ALL.into_iter().cycle().take(Corruption::ALL.len() * ROUNDS) {
            let victim = harness.random_follower().await?;
            let fault = harness.run.begin_fault(&format!("{corruption:?} of {data_file:?}"), Some(victim));
            harness.run.cluster.node_mut(victim).kill()?;
            let data = harness.run.cluster.node(victim).data_dir().to_owned();
            let backup = data.with_extension("aside");
            copy_dir(&data, &backup)?;
            let seed: u64 = harness.rng.random();
            let file = corruption.inject(&data, data_file, seed)?;
            let log_offset = harness.run.cluster.node(victim).log_text().len();
            harness.run.cluster.node_mut(victim).start()?;
            let address = harness.run.cluster.node(victim).client_address();
            let is_serving = || async { StatusClient::fetch(&address).await.map(drop) };
            let outcome = match harness.run.cluster.wait_for_exit_or_condition(&[victim], is_serving).await? {
                ExitOrCondition::ConditionMet(()) => "starts".to_owned(),
                ExitOrCondition::Exited { status, .. } => {
                    let log_text = harness.run.cluster.node(victim).log_text()[log_offset..].to_owned();
                    let context = format!("{corruption:?} of {} (seed {seed}): {status}:\n{log_text}", file.display());
                    ensure!(status.code() == Some(70), "{context}");
                    // The error must name at least the directory that contains the file.
                    let dir = file.strip_prefix(&data)?.components().next().context("not in the data directory")?;
                    let expected_path = data.join(dir);
                    ensure!(log_text.contains(&*expected_path.to_string_lossy()), "the log names no file; {context}");
                    std::fs::remove_dir_all(&data)?;
                    copy_dir(&backup, &data)?;
                    harness.run.cluster.node_mut(victim).start()?;
                    "refused by name".to_owned()
                }
            };
            std::fs::remove_dir_all(&backup)?;
            let caught_up = harness.run.cluster.wait_until_caught_up().await;
            caught_up.with_context(|| format!("{corruption:?} of {} (seed {seed})", file.display()))?;
            harness.run.end_fault(fault);
            report_outcome(&format!("{corruption:?} of {data_file:?}"), &outcome);
        }
    }
    harness.run.finish(&[C1, C2, C6, C7, C11]).await
}
