//! Tests of format levels. A cluster starts at the lowest level among its members and is raised once all support a
//! higher one. A node never applies anything above the level that it supports.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{LevelChange, RaiseLevelError, StartError, StopReason, SubmitError, Tuning};
use leasehold_state_machine::{LEVEL_MAX, LEVEL_SERVING_MIN, Operation, Outcome, Rejection, SetLevel};

use crate::cluster::{Cluster, TIMEOUT, applied_index, is_held_with_token, open_session};

async fn raise_level(cluster: &Cluster, via: u64, level: Option<u32>) -> Result<LevelChange, RaiseLevelError> {
    cluster.nodes[&via].raise_level(level, deadline_after(TIMEOUT)).await
}

/// Returns an operation that needs the highest level.
fn newest_operation() -> Operation {
    let operation = Operation::AbandonHolds(Vec::new());
    assert_eq!(operation.required_level(), LEVEL_MAX);
    operation
}

fn needs_highest_level() -> String {
    format!("needs format level {LEVEL_MAX}")
}

fn format_level(cluster: &Cluster, node: u64) -> u32 {
    cluster.nodes[&node].state().level()
}

#[tokio::test]
async fn new_cluster_starts_at_highest_supported_level() {
    let mut cluster = Cluster::start(3, Tuning::default()).await;
    cluster.acquire(1, "founded").await;
    cluster.wait_for_catch_up().await;
    for node in 1..=3 {
        assert_eq!(format_level(&cluster, node), LEVEL_MAX);
        assert!(!matches!(cluster.submit(node, newest_operation()).await.unwrap(), Outcome::Rejected(_)));
    }
    let status = cluster.nodes[&2].status().await;
    assert_eq!((status.level, status.nodes[0].level_max), (LEVEL_MAX, LEVEL_MAX));
}

#[tokio::test]
async fn oldest_member_caps_level_until_upgraded() {
    let mut cluster = Cluster::start_with_levels(3, Tuning::default(), &[(2, LEVEL_SERVING_MIN)]).await;
    cluster.acquire(1, "founded").await;
    cluster.wait_for_catch_up().await;
    for node in 1..=3 {
        assert_eq!(format_level(&cluster, node), LEVEL_SERVING_MIN);
        let before = applied_index(&cluster.nodes[&node]);
        let rejected = cluster.submit(node, newest_operation()).await;
        assert_eq!(
            rejected,
            Err(SubmitError::LevelTooLow { needed: LEVEL_MAX, level: LEVEL_SERVING_MIN }),
            "through node {node}"
        );
        assert_eq!(applied_index(&cluster.nodes[&node]), before, "nothing reached the log");
    }
    let unsupported = RaiseLevelError::Unsupported { level: LEVEL_MAX, members: vec![(2, LEVEL_SERVING_MIN)] };
    assert_eq!(raise_level(&cluster, 3, Some(LEVEL_MAX)).await, Err(unsupported));
    let highest_supported = raise_level(&cluster, 3, None).await;
    assert_eq!(highest_supported, Ok(LevelChange { level: LEVEL_SERVING_MIN, previous_level: LEVEL_SERVING_MIN }));

    cluster.stop(2).await;
    assert_eq!(raise_level(&cluster, 1, None).await, Err(RaiseLevelError::Unreachable { unreachable: vec![2] }));
    cluster.level_max.clear();
    cluster.restart(2).await;
    let status = cluster.nodes[&1].status().await;
    assert!(status.nodes.iter().all(|node| node.level_max == LEVEL_MAX), "{status:?}");

    assert_eq!(
        raise_level(&cluster, 2, None).await,
        Ok(LevelChange { level: LEVEL_MAX, previous_level: LEVEL_SERVING_MIN })
    );
    assert_eq!(
        raise_level(&cluster, 3, None).await,
        Ok(LevelChange { level: LEVEL_MAX, previous_level: LEVEL_MAX }),
        "raising again is a no-op"
    );
    assert_eq!(
        raise_level(&cluster, 3, Some(1)).await,
        Err(RaiseLevelError::Downgrade { requested: 1, level: LEVEL_MAX })
    );
    // The new level is usable immediately through every node, even one that has not applied the change yet.
    for node in 1..=3 {
        let outcome = cluster.submit(node, newest_operation()).await.unwrap();
        assert!(!matches!(outcome, Outcome::Rejected(_)), "through node {node}: {outcome:?}");
    }
}

/// Raises the level without checking that the members support it, which a real node never does.
async fn force_raise_level(cluster: &Cluster, via: u64) {
    let outcome = cluster.submit(via, Operation::SetLevel(SetLevel { level: LEVEL_MAX })).await.unwrap();
    assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
}

#[tokio::test]
async fn node_stops_before_applying_unsupported_level() {
    let mut cluster = Cluster::start_with_levels(3, Tuning::default(), &[(3, LEVEL_SERVING_MIN)]).await;
    let token = cluster.acquire(1, "held").await;
    cluster.wait_for_catch_up().await;
    let old_node = cluster.nodes[&3].clone();
    force_raise_level(&cluster, 1).await;
    let text = match cluster.wait_for_stop(3).await {
        StopReason::UnsupportedLevel(text) => text,
        other => panic!("{other:?}"),
    };
    assert!(text.contains(&needs_highest_level()) && text.contains("supports level 8"), "{text}");
    assert!(text.contains(&format!("a Leasehold release that supports level {LEVEL_MAX}")), "{text}");
    assert_eq!(old_node.state().level(), LEVEL_SERVING_MIN, "its state predates the entry");
    assert!(is_held_with_token(&old_node, "held", token));
    let others = cluster.acquire(1, "others go on").await;
    assert!(matches!(cluster.submit(2, open_session()).await, Ok(outcome) if !matches!(outcome, Outcome::Rejected(_))));

    // After a restart without an upgrade, the node fails on the same entry, either at startup or once it learns that
    // the entry is committed.
    drop(old_node);
    let again = match cluster.try_restart(3).await {
        Err(StartError::UnsupportedLevel(text)) => text,
        Err(other) => panic!("{other:?}"),
        Ok(()) => match cluster.wait_for_stop(3).await {
            StopReason::UnsupportedLevel(text) => text,
            other => panic!("{other:?}"),
        },
    };
    assert!(again.contains(&needs_highest_level()), "{again}");

    cluster.level_max.clear();
    cluster.restart(3).await;
    let last = cluster.acquire(3, "it follows again").await;
    cluster.wait_for_catch_up().await;
    assert_eq!(format_level(&cluster, 3), LEVEL_MAX);
    for (name, token) in [("held", token), ("others go on", others), ("it follows again", last)] {
        assert!(is_held_with_token(&cluster.nodes[&3], name, token), "{name}");
    }
}

#[tokio::test]
async fn data_dir_of_higher_level_is_rejected_and_left_intact() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    let token = cluster.acquire(1, "held").await;
    // Stopping writes a final checkpoint at the cluster's level.
    cluster.stop(1).await;
    cluster.level_max.insert(1, LEVEL_SERVING_MIN);
    for _ in 0..2 {
        match cluster.try_restart(1).await {
            Err(StartError::UnsupportedLevel(text)) => {
                assert!(text.contains("checkpoint") && text.contains(&needs_highest_level()), "{text}");
            }
            other => panic!("{other:?}"),
        }
    }
    cluster.level_max.clear();
    cluster.restart(1).await;
    cluster.acquire(1, "next").await;
    assert!(is_held_with_token(&cluster.nodes[&1], "held", token));
}

#[tokio::test]
async fn snapshot_of_higher_level_stops_node_without_changing_state() {
    let tuning = Tuning { snapshot_entries: 60, keep_entries: 10, ..Tuning::default() };
    let mut cluster = Cluster::start_with_levels(3, tuning, &[(3, LEVEL_SERVING_MIN)]).await;
    let token = cluster.acquire(1, "held").await;
    cluster.wait_for_catch_up().await;
    cluster.stop(3).await;
    force_raise_level(&cluster, 1).await;
    // Write well over one purge batch beyond a snapshot, so that node 3 can only catch up from a snapshot.
    for index in 0..700 {
        cluster.acquire(1, &format!("lock-{index:03}")).await;
    }
    cluster.restart(3).await;
    let old_node = cluster.nodes[&3].clone();
    let text = match cluster.wait_for_stop(3).await {
        StopReason::UnsupportedLevel(text) => text,
        other => panic!("{other:?}"),
    };
    assert!(text.contains("snapshot") && text.contains(&needs_highest_level()), "{text}");
    assert_eq!(old_node.state().level(), LEVEL_SERVING_MIN);
    assert!(is_held_with_token(&old_node, "held", token) && old_node.state().get_lock("default", "lock-000").is_none());

    drop(old_node);
    match cluster.try_restart(3).await {
        Err(StartError::UnsupportedLevel(text)) => assert!(text.contains("snapshot"), "{text}"),
        other => panic!("expected UnsupportedLevel: {other:?}"),
    }
    cluster.level_max.clear();
    cluster.restart(3).await;
    cluster.acquire(3, "it follows again").await;
    cluster.wait_for_catch_up().await;
    assert!(cluster.nodes[&3].state().get_lock("default", "lock-699").is_some());
}

#[tokio::test]
async fn higher_level_operation_succeeds_only_after_bootstrap() {
    let mut cluster = Cluster::start(1, Tuning::default()).await;
    // The node becomes the leader shortly before it bootstraps the cluster, and only serves afterwards.
    let served = async {
        loop {
            match cluster.submit(1, open_session()).await.unwrap() {
                Outcome::Rejected(Rejection::NotBootstrapped) => tokio::time::sleep(Duration::from_millis(1)).await,
                other => return other,
            }
        }
    };
    let outcome = tokio::time::timeout(TIMEOUT, served).await.expect("timed out");
    assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    cluster.stop(1).await;
}
