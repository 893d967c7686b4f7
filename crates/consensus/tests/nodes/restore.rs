//! Tests of restoring a lost cluster.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::debug::{DumpError, backup_from_data_dir};
use leasehold_consensus::{Backup, RestoreOptions, StartError, StopReason, Tuning};
use leasehold_state_machine::{
    ChangeLimits, ChangeSetting, LEVEL_MAX, LEVEL_SERVING_MIN, Limit, LimitChange, Operation, Outcome, Rejection,
    Setting,
};

use crate::cluster::{Cluster, SKEW_S, TIMEOUT, is_held_with_token, open_session};

const GRACE_PERIOD: Duration = Duration::from_millis(300);

pub(crate) fn restore_options(backup: &Backup, grace_period: Option<Duration>) -> RestoreOptions {
    RestoreOptions { backup: Some(backup.clone()), grace_period }
}

pub(crate) async fn take_backup(cluster: &Cluster, via: u64) -> Backup {
    let deadline = deadline_after(TIMEOUT);
    // The first leader serves reads shortly before it has bootstrapped the cluster.
    let bootstrapped = async {
        loop {
            if let Some(saved) = cluster.nodes[&via].backup(deadline).await.unwrap() {
                break saved;
            }
            tokio::task::yield_now().await;
        }
    };
    let saved = tokio::time::timeout_at(deadline, bootstrapped).await.expect("should bootstrap");
    assert_eq!(Backup::parse(&saved.to_text()), Ok(saved.clone()));
    saved
}

#[tokio::test]
async fn one_node_restores_and_others_join() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let before = cluster.acquire(1, "a").await;
    let changes = vec![LimitChange { limit: Limit::LeasesMax, value: Some(55) }];
    let change = ChangeLimits { namespace: Some("billing".into()), changes };
    cluster.submit(2, Operation::ChangeLimits(change)).await.unwrap();
    let setting = Setting::RedisDatabase { database: 1, namespace: "billing".into() };
    cluster.submit(2, Operation::ChangeSetting(ChangeSetting::Set(setting))).await.unwrap();
    let backup = take_backup(&cluster, 3).await;
    assert_eq!((backup.members.clone(), backup.next_number), (cluster.peers.clone(), before.0 + 1));
    cluster.wipe(1..=3).await;
    cluster.start_all_for_init().await;
    assert!(cluster.init(2, Some(restore_options(&backup, Some(GRACE_PERIOD)))).await.unwrap().is_changed);
    for id in 1..=3 {
        cluster.wait_until_ready(id).await;
        let state = cluster.nodes[&id].state();
        assert_eq!(
            (state.replaced_clusters(), state.limits("billing").leases_max),
            (&backup.clusters_to_replace()[..], 55),
            "node {id}"
        );
        assert_eq!(state.redis_namespace(1), Some("billing"));
        assert!(state.now().0 > 300, "the grace period elapsed");
    }
    let token = cluster.acquire(1, "a").await;
    assert!(token > before);
    // The node that restored the cluster loses its data, and joins like any other.
    cluster.wipe([1]).await;
    cluster.restart(1).await;
    cluster.wait_until_ready(1).await;
    cluster.wait_for_catch_up().await;
    assert!(is_held_with_token(&cluster.nodes[&1], "a", token));
}

#[tokio::test]
async fn grants_are_rejected_during_grace_period() {
    let mut cluster = Cluster::new_stopped(1).await;
    cluster.restore(RestoreOptions { backup: None, grace_period: None }).await;
    cluster.wait_for_unready_reason(1, "starts granting locks in 25 h").await;
    let problem = cluster.nodes[&1].status().await.problem.unwrap_or_default();
    assert!(problem.contains("starts granting locks in 25 h"), "{problem}");
    let acquire = cluster.acquire_operation("a");
    for rejected in [acquire, open_session()] {
        let rejected = cluster.submit(1, rejected).await;
        assert!(
            matches!(rejected, Ok(Outcome::Rejected(Rejection::GracePeriod { left_ms })) if left_ms > 86_400_000),
            "{rejected:?}"
        );
    }
}

/// The operator has stopped all lock holders since the restore.
#[tokio::test]
async fn shortened_grace_period_resumes_grants() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let backup = take_backup(&cluster, 1).await;
    cluster.wipe(1..=3).await;
    cluster.restore(restore_options(&backup, None)).await;
    cluster.wait_for_unready_reason(1, "shorten-grace-period 0s").await;
    cluster.wait_for_unready_reason(2, "starts granting locks in 25 h").await;
    let shortened = cluster.nodes[&2].shorten_grace_period(None, Duration::ZERO, deadline_after(TIMEOUT)).await;
    assert_eq!(shortened.unwrap(), Outcome::Done);
    for id in 1..=3 {
        cluster.wait_until_ready(id).await;
    }
    cluster.acquire(3, "a").await;
}

#[tokio::test]
async fn second_restore_is_rejected_while_the_first_runs_at_the_old_addresses() {
    let mut first = Cluster::start(1, Tuning::default()).await;
    let restore = restore_options(&take_backup(&first, 1).await, Some(Duration::ZERO));
    first.wipe(1..=1).await;
    first.restore(restore.clone()).await;
    first.wait_until_ready(1).await;
    let mut second = Cluster::new_stopped(1).await;
    second.start_all_for_init().await;
    second.assert_rejected(1, restore.clone(), "has already been restored").await;
    first.stop(1).await;
    second.restore(restore).await;
    second.wait_until_ready(1).await;
}

#[tokio::test]
async fn restore_is_rejected_until_old_cluster_stops_and_then_fences_it() {
    let mut old = Cluster::start(3, Tuning::default()).await;
    old.acquire(1, "a").await;
    let backup = take_backup(&old, 1).await;
    let mut new = Cluster::new_stopped(1).await;
    let restore = restore_options(&backup, Some(Duration::ZERO));
    new.start_all_for_init().await;
    new.assert_rejected(1, restore.clone(), "is still running").await;
    old.stop(3).await;
    old.stop(2).await;
    old.nodes[&1].watch_leader().wait_for(Option::is_none).await.unwrap();
    new.assert_rejected(1, restore.clone(), "is still running").await;
    old.stop(1).await;
    new.restore(restore).await;
    new.wait_until_ready(1).await;
    for id in [1, 2] {
        old.restart(id).await;
    }
    for id in [1, 2] {
        match old.wait_for_stop(id).await {
            StopReason::Identity(reason) => {
                assert!(
                    reason.contains("was replaced by cluster") && reason.contains("Move the directory aside"),
                    "{reason}"
                )
            }
            other => panic!("{other:?}"),
        }
        match old.try_restart(id).await {
            Err(StartError::Identity(reason)) => assert!(reason.contains("was replaced by cluster"), "{reason}"),
            other => panic!("{other:?}"),
        }
    }
}

/// The nodes have moved since they joined, and the backup is taken from the data directory of a stopped node.
#[tokio::test]
async fn replaced_cluster_is_fenced_at_its_latest_addresses() {
    let mut old = Cluster::start(3, Tuning::default()).await;
    old.acquire(1, "a").await;
    old.wait_for_catch_up().await;
    old.restart_all_at_new_addresses().await;
    let (dir, moved) = (old.data_dir(1), old.peers[&3].clone());
    let is_recorded = || std::fs::read(dir.join("addresses")).is_ok_and(|addresses| contains_text(&addresses, &moved));
    tokio::time::timeout(TIMEOUT, async {
        while !is_recorded() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await
    .expect("node 1 records node 3's address");
    for id in 1..=3 {
        old.stop(id).await;
    }
    // This backup is dated by a file, and on a busy machine the real time of files is ahead of the test's virtual time.
    let created_at_s = crate::virtual_time::clock().await.unix_time().as_secs();
    let backup = Backup { created_at_s, ..backup_from_data_dir(&dir).unwrap() };
    assert!(backup.members[&3] != moved && backup.clusters_to_replace()[0].addresses.contains(&moved), "{backup:?}");
    let mut new = Cluster::new_stopped(1).await;
    new.restore(restore_options(&backup, Some(Duration::ZERO))).await;
    new.wait_until_ready(1).await;
    for id in [2, 3] {
        old.restart(id).await;
    }
    for id in [2, 3] {
        assert!(
            matches!(old.wait_for_stop(id).await, StopReason::Identity(why) if why.contains("was replaced by cluster"))
        );
    }
}

fn contains_text(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|part| part == text.as_bytes())
}

/// The old cluster has a leader and runs at addresses unknown to the new one, but its configuration lists an address of
/// the new cluster.
#[tokio::test]
async fn replaced_cluster_stops_on_contact_with_successor() {
    let mut old = Cluster::start(3, Tuning::default()).await;
    old.acquire(1, "a").await;
    old.wait_for_catch_up().await;
    let backup = take_backup(&old, 1).await;
    for id in 1..=3 {
        old.stop(id).await;
    }
    let mut new = Cluster::new_stopped(1).await;
    new.restore(restore_options(&backup, Some(Duration::ZERO))).await;
    new.wait_until_ready(1).await;
    old.peers.insert(1, new.peers[&1].clone());
    let mut listeners = Vec::new();
    for id in [2, 3] {
        listeners.push((id, old.assign_new_address(id).await));
    }
    for (id, listener) in listeners {
        old.launch(id, listener).await.unwrap();
    }
    for id in [2, 3] {
        assert!(
            matches!(old.wait_for_stop(id).await, StopReason::Identity(why) if why.contains("was replaced by cluster"))
        );
    }
}

/// Covers the data directory of the lost cluster itself, and that of an unrelated cluster.
#[tokio::test]
async fn restore_into_used_data_dir_is_rejected() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    cluster.acquire(1, "a").await;
    let own = take_backup(&cluster, 1).await;
    let foreign = Backup { cluster: leasehold_state_machine::ClusterId(9), ..own.clone() };
    cluster.assert_rejected(1, restore_options(&own, None), "nothing to restore").await;
    cluster.assert_rejected(1, restore_options(&foreign, None), "already belongs to cluster").await;
    cluster.acquire(1, "b").await;
}

#[tokio::test]
async fn restore_is_rejected_while_clock_is_before_backup_time() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    let before = cluster.acquire(1, "a").await;
    let restore = restore_options(&take_backup(&cluster, 1).await, Some(Duration::ZERO));
    cluster.wipe([1]).await;
    cluster.skew_clock(1, -3_600);
    cluster.start_all_for_init().await;
    cluster.assert_rejected(1, restore.clone(), "behind the backup's timestamp").await;
    cluster.skew_clock(1, 0);
    cluster.restore(restore).await;
    cluster.wait_until_ready(1).await;
    assert!(cluster.acquire(1, "a").await > before);
}

#[tokio::test]
async fn offline_backup_matches_online_backup_at_every_level() {
    for level in LEVEL_SERVING_MIN..=LEVEL_MAX {
        let mut cluster = Cluster::start_with_levels(1, Tuning::default(), &[(1, level)]).await;
        cluster.acquire(1, "a").await;
        let live = take_backup(&cluster, 1).await;
        cluster.stop(1).await;
        let stopped = backup_from_data_dir(&cluster.data_dir(1)).unwrap();
        assert_eq!((stopped.level, Backup { created_at_s: live.created_at_s, ..stopped }), (level, live.clone()));
        cluster.level_max.clear();
        cluster.replace_data_dir(1);
        cluster.restore(restore_options(&live, Some(Duration::ZERO))).await;
        cluster.wait_until_ready(1).await;
    }
    let empty_dir = tempfile::tempdir().unwrap();
    assert!(
        matches!(backup_from_data_dir(empty_dir.path()), Err(DumpError::BadDataDir(why)) if why.contains("it has no log"))
    );
    assert_eq!(std::fs::read_dir(empty_dir.path()).unwrap().count(), 0, "no files were created");
}

/// Node 1 takes the backup and restores it.
#[tokio::test]
async fn backup_and_restore_ignore_one_wrong_clock_of_three() {
    for skew_s in [SKEW_S, -SKEW_S] {
        let mut cluster = Cluster::start(3, Tuning::default()).await;
        cluster.acquire(1, "a").await;
        cluster.skew_clock(1, skew_s);
        let backup = take_backup(&cluster, 1).await;
        cluster.skew_clock(1, 0);
        assert!(backup.created_at_s.abs_diff(backup.next_number >> 20) < SKEW_S.unsigned_abs() / 2, "{backup:?}");
        cluster.transfer_leader(cluster.wait_for_leader().await % 3 + 1).await;
        let after_backup = cluster.acquire(1, "b").await;
        for id in 1..=3 {
            cluster.stop(id).await;
            cluster.replace_data_dir(id);
        }
        cluster.skew_clock(1, skew_s);
        cluster.restore(restore_options(&backup, Some(Duration::ZERO))).await;
        cluster.wait_until_ready(1).await;
        assert!(cluster.acquire_and_check_clock(1, "a").await > after_backup);
    }
}
