//! Failpoints hit while a node compacts a checkpoint whose file is mostly free space.

use std::fs::File;

use anyhow::Result;
use leasehold_testkit::checker::Invariant::{C1, C2, C6, C7, C11};

use super::harness::{Harness, choose_effects, frequent_snapshot_options, report_failpoint};

/// Large enough to trigger compaction of a checkpoint that has only a few rows.
const INFLATED_FILE_BYTES: u64 = 80 << 20;

pub(crate) const CASES: [&str; 3] =
    ["checkpoint::swap::before", "checkpoint::set_aside::after", "checkpoint::swap::after"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_faults_during_checkpoint_compaction() -> Result<()> {
    let mut harness =
        Harness::start("survives_faults_during_checkpoint_compaction", frequent_snapshot_options(10_000_000)).await?;
    for point in CASES {
        for effect in choose_effects(point, &mut harness.rng) {
            let victim = harness.random_follower().await?;
            let fault = harness.run.begin_fault(point, Some(victim));
            harness.failpoints(victim).set(point, effect.action()).await?;
            // Inflate the file, as if many large rows had been deleted.
            let db_file = harness.run.cluster.node(victim).data_dir().join("checkpoint/db");
            File::options().write(true).open(db_file)?.set_len(INFLATED_FILE_BYTES)?;
            let outcome = harness.wait_for_failpoint_and_heal(&[victim], point, effect, &[]).await?;
            harness.run.end_fault(fault);
            report_failpoint(point, effect, &format!("rewriting the checkpoint, {outcome}"));
        }
    }
    harness.run.finish(&[C1, C2, C6, C7, C11]).await
}
