//! Failpoints hit while `cluster init` forms or restores a cluster.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_client::{Client, ClientOptions, LimitChange, RestoreRequest, init_cluster};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, ExitOrCondition, eventually};
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::harness::{FailpointEffect, acquire_cluster_permit, choose_effects, report_failpoint};

/// Each case is a failpoint, a node, and the number of hits to skip.
pub(crate) const CASES: &[(&str, u64, u64)] = &[
    ("identity::create::before", 1, 0),
    ("record::create::before", 1, 0),
    ("record::write::before", 2, 0),
    ("record::write::after", 1, 0),
    ("record::sync::before", 2, 0),
    ("record::sync::after", 1, 0),
    ("record::rename::before", 2, 0),
    ("record::rename::after", 1, 0),
    ("folder::sync::before", 2, 0),
    ("folder::sync::after", 1, 0),
    ("identity::create::after", 2, 0),
    ("log::create::before", 1, 0),
    ("log::create::after", 2, 0),
    // The second hit of each occurs while the node creates the log directory and the file that identifies it.
    ("folder::sync::before", 1, 1),
    ("record::create::before", 2, 1),
    ("record::rename::before", 1, 1),
    ("record::rename::after", 2, 1),
    ("formation::ask::before", 1, 0),
    ("formation::record::after", 1, 0),
    // The cluster id is recorded both by the bootstrapping node and by a node that the leader contacts.
    ("identity::join::before", 1, 0),
    ("identity::join::before", 2, 0),
    ("record::rename::before", 1, 2),
    ("identity::join::after", 1, 0),
    ("identity::join::after", 2, 0),
    ("formation::initialize::before", 1, 0),
    ("formation::initialize::after", 1, 0),
];

/// Repeats `cluster init` until it succeeds, as an operator does after an interruption.
async fn repeat_init(options: ClientOptions, restore: Option<RestoreRequest>) -> Result<()> {
    let init = || async { init_cluster(&options, restore.as_ref()).await.ok().map(drop) };
    eventually(CLUSTER_TIMEOUT, "init succeeds", init).await
}

async fn bootstrap_with_fault(point: &str, id: u64, skipped_hits: u64, effect: FailpointEffect) -> Result<String> {
    let mut cluster = Cluster::new_unstarted(&ClusterOptions { failpoints: true, ..ClusterOptions::default() })?;
    cluster.node_mut(id).add_startup_failpoint(point, &format!("{},after={skipped_hits}", effect.action()));
    for id in cluster.ids() {
        cluster.node_mut(id).disable_bootstrap();
        cluster.node_mut(id).start()?;
    }
    let init = tokio::spawn(repeat_init(ClientOptions::new(cluster.endpoints()), None));
    let failpoints = cluster.node(id).failpoints();
    let fired = || async { failpoints.get(point).await.is_ok_and(|point| point.fired > 0).then_some(()) };
    let outcome = match cluster.wait_for_exit_or_condition(&[id], fired).await? {
        ExitOrCondition::ConditionMet(()) if effect == FailpointEffect::Abort => {
            // The process is about to exit.
            let ExitOrCondition::Exited { status, .. } =
                cluster.wait_for_exit_or_condition(&[id], || async { None::<()> }).await?
            else {
                unreachable!("only an exit ends this wait")
            };
            format!("ended with {status}")
        }
        ExitOrCondition::Exited { status, .. } => format!("ended with {status}"),
        ExitOrCondition::ConditionMet(()) => "went on".to_owned(),
    };
    // The node may have exited shortly after the check above.
    cluster.node_mut(id).poll_exit();
    cluster.node_mut(id).clear_startup_failpoints();
    if !cluster.node(id).is_responsive() {
        cluster.node_mut(id).start()?;
    }
    init.await??;
    cluster.wait_for_leader().await?;
    let client = Client::connect(ClientOptions::new(cluster.endpoints())).await?;
    let grant = || async {
        let grant = client.lock("a").acquire().await.ok()?;
        let token = grant.token();
        grant.release().await.ok().map(|_| token)
    };
    let first = eventually(CLUSTER_TIMEOUT, "a lock is granted and released", grant).await?;
    let second = eventually(CLUSTER_TIMEOUT, "a lock is granted and released again", grant).await?;
    ensure!(first < second, "tokens must increase: {first} {second}");
    cluster.wait_until_all_applied().await?;
    Ok(outcome)
}

async fn run_every_second_case(first: usize) -> Result<()> {
    let _permit = acquire_cluster_permit().await?;
    let mut rng = StdRng::seed_from_u64(leasehold_system_tests::test_seed("survives_faults_in_new_cluster"));
    for (point, id, skipped_hits) in CASES.iter().skip(first).step_by(2) {
        for effect in choose_effects(point, &mut rng) {
            let result = bootstrap_with_fault(point, *id, *skipped_hits, effect).await;
            let outcome = result.with_context(|| format!("{point} with {} on node {id}", effect.action()))?;
            report_failpoint(point, effect, &format!("new node {id} {outcome}"));
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_faults_in_new_cluster_odd_cases() -> Result<()> {
    run_every_second_case(0).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_faults_in_new_cluster_even_cases() -> Result<()> {
    run_every_second_case(1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wait_for_leader_waits_for_bootstrap_of_new_cluster() -> Result<()> {
    let _permit = acquire_cluster_permit().await?;
    let options = ClusterOptions { nodes: 1, failpoints: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::new_unstarted(&options)?;
    // Widen the window between the election and the bootstrap entry.
    cluster.node_mut(1).add_startup_failpoint("propose::entry::before", "delay(500ms)");
    cluster.node_mut(1).start()?;
    cluster.wait_for_leader().await?;
    let status = cluster.status(1).await.context("no status")?;
    ensure!(status.level == leasehold_state_machine::LEVEL_MAX, "{status:?}");
    Ok(())
}

/// Failpoints hit while restoring a cluster, each with the number of hits to skip. The `apply` cases skip two entries
/// that precede the restore: the membership entry and the new leader's first entry.
const RESTORE_CASES: [(&str, u64); 9] = [
    ("formation::record::after", 0),
    ("identity::join::before", 0),
    ("identity::join::after", 0),
    ("formation::initialize::before", 0),
    ("formation::initialize::after", 0),
    ("propose::entry::before", 0),
    ("propose::entry::after", 0),
    ("apply::entry::before", 2),
    ("apply::entry::after", 2),
];

/// A restore is a single log entry, so it can never be partially applied.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survives_crashes_during_restore() -> Result<()> {
    let _permit = acquire_cluster_permit().await?;
    let options = ClusterOptions { nodes: 1, failpoints: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::start(options).await?;
    let client = ClientOptions::new(cluster.endpoints());
    let change = LimitChange { name: "leases_max".to_owned(), value: Some(55) };
    let set = || async { leasehold_client::set_limits(&client, Some("billing"), vec![change.clone()]).await.ok() };
    eventually(CLUSTER_TIMEOUT, "a limit is set", set).await?;
    for (point, skipped_hits) in RESTORE_CASES {
        // Each round uses a backup of the cluster restored in the previous round.
        let backup = Some(leasehold_client::cluster_backup(&client).await?);
        let restore = RestoreRequest { backup, keep_admins: Vec::new(), grace_period: Some(Duration::ZERO) };
        cluster.node_mut(1).kill()?;
        cluster.node_mut(1).wipe()?;
        cluster.node_mut(1).disable_bootstrap();
        cluster
            .node_mut(1)
            .add_startup_failpoint(point, &format!("{},after={skipped_hits}", FailpointEffect::Abort.action()));
        cluster.node_mut(1).start()?;
        let init = tokio::spawn(repeat_init(client.clone(), Some(restore)));
        let ExitOrCondition::Exited { status, .. } =
            cluster.wait_for_exit_or_condition(&[1], || async { None::<()> }).await?
        else {
            unreachable!("only an exit ends this wait")
        };
        cluster.node_mut(1).clear_startup_failpoints();
        cluster.node_mut(1).start()?;
        init.await?.context(point)?;
        let restored = || async {
            let limits = leasehold_client::limits(&client, Some("billing")).await.ok()?.limits;
            limits.into_iter().find(|limit| limit.name == "leases_max").map(|limit| limit.value)
        };
        let leases_max = eventually(CLUSTER_TIMEOUT, "the cluster has opened", restored).await.context(point)?;
        ensure!(leases_max == 55, "{point}: leases_max is {leases_max}");
        report_failpoint(point, FailpointEffect::Abort, &format!("restoring node ended with {status}"));
    }
    Ok(())
}
