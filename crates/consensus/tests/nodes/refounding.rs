//! Clusters that take the place of a lost one.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::debug::{DumpError, backup_of};
use leasehold_consensus::{Anew, Backup, StartError, StopReason, Tuning};
use leasehold_state_machine::{ChangeLimits, LEVEL_MAX, Limit, LimitChange, Operation, Outcome, Refusal};

use crate::cluster::{Cluster, SKEW_S, SOON, open_session};

const QUIET: Duration = Duration::from_millis(300);

fn anew(backup: &Backup, quiet: Option<Duration>) -> Anew {
    Anew { backup: Some(backup.clone()), quiet }
}

async fn save(cluster: &Cluster, through: u64) -> Backup {
    let deadline = deadline_after(SOON);
    // A first leader answers reads a moment before it has founded the cluster.
    let founded = async {
        loop {
            if let Some(saved) = cluster.running[&through].backup(deadline).await.unwrap() {
                break saved;
            }
            tokio::task::yield_now().await;
        }
    };
    let saved = tokio::time::timeout_at(deadline, founded).await.expect("the cluster is founded");
    assert_eq!(Backup::parse(&saved.to_text()), Ok(saved.clone()));
    saved
}

/// Also the first of them, which would found the cluster if all were new, and one that has the same file.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_restores_and_the_others_join_it() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let before = cluster.grant(1, "a").await;
    let changes = vec![LimitChange { limit: Limit::LeasesMax, value: Some(55) }];
    let change = ChangeLimits { namespace: Some("billing".into()), changes };
    cluster.submit(2, Operation::ChangeLimits(change)).await.unwrap();
    let backup = save(&cluster, 3).await;
    assert_eq!((backup.members.clone(), backup.next_number), (cluster.peers.clone(), before.0 + 1));
    for id in 1..=3 {
        cluster.stop(id).await;
        cluster.take_folder(id);
    }
    for id in [2, 3] {
        cluster.anew.insert(id, anew(&backup, Some(QUIET)));
    }
    cluster.restart(1).await;
    cluster.restart(2).await;
    cluster.hindered(2, "once these nodes in --peers have joined").await;
    cluster.restart(3).await;
    for id in 1..=3 {
        cluster.ready(id).await;
        let state = cluster.running[&id].state();
        assert_eq!((state.replaced(), state.limits("billing").leases_max), (&backup.lost()[..], 55), "node {id}");
        assert!(state.now().0 > 300, "it was quiet until then");
    }
    assert!(cluster.grant(1, "a").await > before);
    // A service starts its node with the same command line again.
    cluster.stop(2).await;
    cluster.restart(2).await;
    cluster.ready(2).await;
    cluster.agree().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_granted_as_long_as_an_old_lease_can_last() {
    let mut cluster = Cluster::place(1).await;
    cluster.anew.insert(1, Anew { backup: None, quiet: None });
    cluster.restart(1).await;
    cluster.hindered(1, "starts granting locks in 25 h").await;
    let trouble = cluster.running[&1].status().await.trouble.unwrap_or_default();
    assert!(trouble.contains("starts granting locks in 25 h"), "{trouble}");
    let acquire = cluster.acquire("a");
    for refused in [acquire, open_session()] {
        let refused = cluster.submit(1, refused).await;
        assert!(
            matches!(refused, Ok(Outcome::Refused(Refusal::Quiet { left_ms })) if left_ms > 86_400_000),
            "{refused:?}"
        );
    }
}

/// Somebody has forgotten `--grace-period`, or has stopped all programs since.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_restarted_with_a_shorter_quiet_time_opens_the_cluster() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    let backup = save(&cluster, 1).await;
    for id in 1..=3 {
        cluster.stop(id).await;
        cluster.take_folder(id);
    }
    cluster.anew.insert(1, anew(&backup, None));
    for id in 1..=3 {
        cluster.restart(id).await;
    }
    cluster.hindered(1, "restart one node with --holders-stopped").await;
    cluster.hindered(2, "starts granting locks in 25 h").await;
    cluster.stop(2).await;
    cluster.anew.insert(2, Anew { backup: None, quiet: Some(Duration::ZERO) });
    cluster.restart(2).await;
    for id in 1..=3 {
        cluster.ready(id).await;
    }
    cluster.grant(3, "a").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_is_not_lost_is_not_replaced_and_a_lost_one_stops_when_it_comes_back() {
    let mut old = Cluster::start(3, Tuning::default()).await;
    old.grant(1, "a").await;
    let backup = save(&old, 1).await;
    let mut new = Cluster::place(1).await;
    new.anew.insert(1, anew(&backup, Some(Duration::ZERO)));
    old.stop(3).await;
    new.restart(1).await;
    new.hindered(1, "no leader is known").await;
    let trouble = async {
        while !new.running[&1].status().await.trouble.is_some_and(|why| why.contains("nothing to restore")) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(SOON, trouble).await.expect("it says that the cluster is still there");
    old.stop(1).await;
    old.stop(2).await;
    new.ready(1).await;
    for id in [1, 2] {
        old.restart(id).await;
    }
    for id in [1, 2] {
        match old.ended(id).await {
            StopReason::Identity(why) => {
                assert!(why.contains("was replaced by cluster") && why.contains("Move the directory aside"), "{why}")
            }
            other => panic!("{other:?}"),
        }
        match old.try_restart(id).await {
            Err(StartError::Identity(why)) => assert!(why.contains("was replaced by cluster"), "{why}"),
            other => panic!("{other:?}"),
        }
    }
}

/// Its nodes have moved since they joined, and the backup is from the folder of one that no longer runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_cluster_is_told_wherever_its_nodes_went() {
    let mut old = Cluster::start(3, Tuning::default()).await;
    old.grant(1, "a").await;
    old.agree().await;
    old.move_all().await;
    let (folder, moved) = (old.data_dir(1), old.peers[&3].clone());
    let is_noted = || std::fs::read(folder.join("addresses")).is_ok_and(|noted| has(&noted, &moved));
    tokio::time::timeout(SOON, async {
        while !is_noted() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await
    .expect("node 1 notes where node 3 is");
    for id in 1..=3 {
        old.stop(id).await;
    }
    let backup = backup_of(&folder).unwrap();
    assert!(backup.members[&3] != moved && backup.lost()[0].addresses.contains(&moved), "{backup:?}");
    let mut new = Cluster::place(1).await;
    new.anew.insert(1, anew(&backup, Some(Duration::ZERO)));
    new.restart(1).await;
    new.ready(1).await;
    for id in [2, 3] {
        old.restart(id).await;
    }
    for id in [2, 3] {
        assert!(matches!(old.ended(id).await, StopReason::Identity(why) if why.contains("was replaced by cluster")));
    }
}

fn has(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|part| part == text.as_bytes())
}

/// Nobody knows where it is, and it has a leader. But it lists an address of the cluster that took its place.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_cluster_that_reaches_its_successor_stops() {
    let mut old = Cluster::start(3, Tuning::default()).await;
    old.grant(1, "a").await;
    old.agree().await;
    let backup = save(&old, 1).await;
    for id in 1..=3 {
        old.stop(id).await;
    }
    let mut new = Cluster::place(1).await;
    new.anew.insert(1, anew(&backup, Some(Duration::ZERO)));
    new.restart(1).await;
    new.ready(1).await;
    old.peers.insert(1, new.peers[&1].clone());
    let mut listeners = Vec::new();
    for id in [2, 3] {
        listeners.push((id, old.readdress(id).await));
    }
    for (id, listener) in listeners {
        old.launch(id, listener).await.unwrap();
    }
    for id in [2, 3] {
        assert!(matches!(old.ended(id).await, StopReason::Identity(why) if why.contains("was replaced by cluster")));
    }
}

/// The folder of the lost cluster itself, and one of a cluster that has nothing to do with it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_of_another_cluster_are_not_restored_into() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    cluster.grant(1, "a").await;
    let own = save(&cluster, 1).await;
    cluster.stop(1).await;
    let foreign = Backup { cluster: leasehold_state_machine::ClusterId(9), ..own.clone() };
    for backup in [own, foreign] {
        cluster.anew.insert(1, anew(&backup, None));
        match cluster.try_restart(1).await {
            Err(StartError::Identity(why)) => assert!(why.contains("Restore into a new directory"), "{why}"),
            other => panic!("{other:?}"),
        }
    }
    cluster.anew.clear();
    cluster.restart(1).await;
    cluster.ready(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_restored_by_a_clock_that_is_behind_the_backup() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    let before = cluster.grant(1, "a").await;
    let backup = save(&cluster, 1).await;
    cluster.stop(1).await;
    cluster.take_folder(1);
    cluster.anew.insert(1, anew(&backup, Some(Duration::ZERO)));
    cluster.skew_clock(1, -3_600);
    cluster.restart(1).await;
    cluster.hindered(1, "behind the backup's timestamp").await;
    cluster.stop(1).await;
    cluster.skew_clock(1, 0);
    cluster.restart(1).await;
    cluster.ready(1).await;
    assert!(cluster.grant(1, "a").await > before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_node_tells_as_much_as_a_running_one_at_every_level() {
    for level in 1..=LEVEL_MAX {
        let mut cluster = Cluster::start_with_levels(1, Tuning::default(), &[(1, level)]).await;
        cluster.grant(1, "a").await;
        let live = save(&cluster, 1).await;
        cluster.stop(1).await;
        let stopped = backup_of(&cluster.data_dir(1)).unwrap();
        assert_eq!((stopped.level, Backup { time: live.time, ..stopped }), (level, live.clone()));
        cluster.level_max.clear();
        cluster.take_folder(1);
        cluster.anew.insert(1, anew(&live, Some(Duration::ZERO)));
        cluster.restart(1).await;
        cluster.ready(1).await;
    }
    let nothing = tempfile::tempdir().unwrap();
    assert!(matches!(backup_of(nothing.path()), Err(DumpError::Folder(why)) if why.contains("it has no log")));
    assert_eq!(std::fs::read_dir(nothing.path()).unwrap().count(), 0, "nothing was made there");
}

/// Node 1 takes the backup and restores it. As in the runbook, it starts before the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_and_restore_ignore_one_wrong_clock_of_three() {
    for (skew_s, waits_for) in [(SKEW_S, "have joined"), (-SKEW_S, "behind the backup's timestamp")] {
        let mut cluster = Cluster::start(3, Tuning::default()).await;
        cluster.grant(1, "a").await;
        cluster.skew_clock(1, skew_s);
        let backup = save(&cluster, 1).await;
        cluster.skew_clock(1, 0);
        assert!(backup.time.abs_diff(backup.next_number >> 20) < SKEW_S.unsigned_abs() / 2, "{backup:?}");
        cluster.transfer_leader(cluster.leader().await % 3 + 1).await;
        let after_backup = cluster.grant(1, "b").await;
        for id in 1..=3 {
            cluster.stop(id).await;
            cluster.take_folder(id);
        }
        cluster.skew_clock(1, skew_s);
        cluster.anew.insert(1, anew(&backup, Some(Duration::ZERO)));
        cluster.restart(1).await;
        cluster.hindered(1, waits_for).await;
        for id in [2, 3] {
            cluster.restart(id).await;
        }
        cluster.ready(1).await;
        assert!(cluster.grant_at_real_time(1, "a").await > after_backup);
    }
}
