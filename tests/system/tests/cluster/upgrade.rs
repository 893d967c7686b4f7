//! Upgrades a cluster under load, as in docs/run.md, and checks the client history and the nodes' logs.
//!
//! `LEASEHOLD_OLD_BIN` names the binary of an earlier release, and `tests/run check/released upgrade` sets it to the
//! last one. Without it, the current build starts at the previous format level.

use anyhow::{Result, ensure};
use leasehold_client::{Acquisition, Client, ClientOptions, Wait, raise_level};
use leasehold_state_machine::LEVEL_MAX;
use leasehold_system_tests::TestRun;
use leasehold_testkit::checker::Invariant::{C1, C2, C3, C4, C6, C7, C8, C9, C11, C12};
use leasehold_testkit::cluster::{ClusterOptions, leasehold_binary};
use leasehold_testkit::workload::WorkloadOptions;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invariants_hold_during_rolling_upgrade() -> Result<()> {
    let binary = std::env::var_os("LEASEHOLD_OLD_BIN").map(Into::into);
    let is_release = binary.is_some();
    let extra_args = if is_release { Vec::new() } else { vec![format!("--level-max={}", LEVEL_MAX - 1)] };
    let options = ClusterOptions { binary, extra_args, ..ClusterOptions::default() };
    // The pages of 0.7.0 are not snapshots, so its nodes would fail C12.
    let customize = |workload: &mut WorkloadOptions| workload.lists_locks = !is_release;
    let name = "invariants_hold_during_rolling_upgrade";
    let mut run = TestRun::start_with_workload("upgrade", name, options, customize).await?;
    let operator = ClientOptions::new(run.cluster.endpoints());
    let client = Client::connect(operator.clone()).await?;
    let request = client.lock("held-throughout").own_lease().ttl(std::time::Duration::from_secs(3_600));
    let Acquisition::Acquired(held) = request.acquire_raw(Wait::Try).await? else {
        anyhow::bail!("no other client uses this lock");
    };
    for id in run.cluster.ids() {
        let fault = run.begin_fault("upgrade, then kill -9 of the leader", None);
        let node = run.cluster.node_mut(id);
        node.terminate()?;
        node.set_binary(leasehold_binary()?);
        node.set_extra_args(&[]);
        node.start()?;
        run.cluster.wait_until_all_applied().await?;
        run.wait_for_progress().await?;
        // Elections must also work among mixed builds. A node compacts its log after a second restart, and C8 needs one
        // complete log, so there is no third kill.
        if id < 3 {
            let leader = run.cluster.wait_for_leader().await?;
            run.cluster.node_mut(leader).kill()?;
            run.wait_for_progress().await?;
            run.cluster.node_mut(leader).start()?;
            run.cluster.wait_until_all_applied().await?;
        }
        run.end_fault(fault);
    }
    let raised = raise_level(&operator, None).await?;
    // The last release may already have the current level.
    ensure!(raised.level == LEVEL_MAX && (is_release || raised.level_before < LEVEL_MAX), "{raised:?}");
    let holders = client.get("held-throughout").await?.holders;
    ensure!(holders.len() == 1 && holders[0].token == held.token.0, "expected token {}: {holders:?}", held.token);
    run.finish(&[C1, C2, C3, C4, C6, C7, C8, C9, C11, C12]).await
}
