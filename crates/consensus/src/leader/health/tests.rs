use std::collections::BTreeMap;
use std::time::Duration;

use super::*;
use crate::leader::assessment::Assessment;
use crate::leader::failover::limits::Limits;
use crate::raft::progress::{Evidence, Progress};

#[derive(Debug, Clone, Copy)]
enum Fault {
    Down(u64),
    /// Only node 1, the observer, cannot reach it.
    Lost(u64),
    HungDisk(u64),
    SlowDisk(u64),
    FullDisk(u64),
    Lagging(u64),
    SlowApply(u64),
    Stalled(u64),
    Detached(u64),
    /// The first node cannot reach the second.
    Cut(u64, u64),
    Starved(u64),
    NoDescriptors(u64),
    RejectsClients(u64),
    Unwritable(u64),
    NoMemory(u64),
    Stopping(u64),
}
use Fault::*;

fn cluster(size: u64, faults: &[Fault]) -> ClusterHealth {
    let voters: BTreeSet<RaftId> = (1..=size).map(RaftId).collect();
    let report = Progress { applied_index: 9, stored_index: 9, reachable_peers: voters.clone(), ..Progress::default() };
    let healthy = Evidence::from(report);
    let mut evidence: BTreeMap<_, _> = voters.iter().map(|id| (*id, healthy.clone())).collect();
    let (mut lost_peers, mut out_of_memory) = (BTreeSet::new(), BTreeSet::new());
    let limits = Limits::new(Duration::ZERO, Duration::ZERO);
    for fault in faults {
        let (Down(id)
        | Lost(id)
        | HungDisk(id)
        | SlowDisk(id)
        | FullDisk(id)
        | Lagging(id)
        | SlowApply(id)
        | Stalled(id)
        | Detached(id)
        | Cut(id, _)
        | Starved(id)
        | Stopping(id)
        | NoMemory(id)
        | RejectsClients(id)
        | Unwritable(id)
        | NoDescriptors(id)) = *fault;
        let voter = evidence.get_mut(&RaftId(id)).unwrap();
        let report = &mut voter.report;
        match *fault {
            Down(_) => drop(evidence.remove(&RaftId(id))),
            Lost(_) => lost_peers.extend(evidence.remove_entry(&RaftId(id)).map(|(id, _)| id)),
            HungDisk(_) => report.disk_stall = Duration::from_millis(1_500),
            SlowDisk(_) => report.last_sync = Duration::from_millis(1_500),
            FullDisk(_) => report.lacks_disk_space = true,
            Lagging(_) => (report.stored_index, report.applied_index) = (8, 8),
            SlowApply(_) => report.applied_index = 8,
            Stalled(_) => report.log_stall = Duration::from_millis(1_500),
            Detached(_) => voter.is_detached = true,
            Cut(_, to) => assert!(report.reachable_peers.remove(&RaftId(to))),
            Starved(_) => report.lacks_cpu = true,
            NoDescriptors(_) => report.lacks_descriptors = true,
            RejectsClients(_) => report.rejects_clients = true,
            Unwritable(_) => report.write_error = Some("quota".to_owned()),
            NoMemory(_) => assert!(out_of_memory.insert(id)),
            Stopping(_) => report.is_stopping = true,
        }
    }
    let voters = Voters::assess(vec![voters], evidence, 9, limits);
    ClusterHealth { observer: RaftId(1), voters, lost_peers, out_of_memory, reached_limit: None }
}

#[test]
fn tolerance_stops_and_problems_follow_from_disks_indexes_and_links() {
    /// The cluster size, its faults, the failures tolerated, the nodes that can stop, and the problems.
    type Row<'a> = (u64, &'a [Fault], Option<u32>, &'a [u64], &'a str);
    let table: &[Row<'_>] = &[
        (1, &[], Some(0), &[], ""),
        (3, &[], Some(1), &[1, 2, 3], ""),
        (4, &[], Some(1), &[1, 2, 3, 4], ""),
        (5, &[], Some(2), &[1, 2, 3, 4, 5], ""),
        (3, &[Down(2)], Some(0), &[2], "node 2 is down or unreachable"),
        (2, &[Down(2)], None, &[], "node 2 is down or unreachable"),
        (3, &[HungDisk(1)], Some(0), &[1], "the disk of node 1 does not complete writes"),
        (3, &[SlowDisk(2)], Some(0), &[2], "the disk of node 2 takes seconds per write"),
        (3, &[FullDisk(2)], Some(0), &[2], "the disk of node 2 is full"),
        (3, &[FullDisk(2), FullDisk(3)], Some(0), &[], "the disk of node 2 is full; the disk of node 3 is full"),
        (3, &[Starved(2), FullDisk(3)], Some(0), &[], "node 2 keeps pausing; the disk of node 3 is full"),
        (3, &[Down(2), Starved(3)], Some(0), &[2], "node 2 is down or unreachable; node 3 keeps pausing"),
        (3, &[Lagging(2), FullDisk(3)], Some(0), &[], "node 2 is lagging; the disk of node 3 is full"),
        (3, &[NoDescriptors(2), Starved(3)], Some(0), &[2], "node 2 is out of file descriptors; node 3 keeps pausing"),
        (3, &[NoMemory(2)], Some(1), &[1, 2, 3], "node 2 is at its memory limit, so new locks are rejected"),
        (3, &[SlowApply(2)], Some(0), &[2], "node 2 is lagging"),
        (3, &[Stalled(1)], Some(0), &[1], "node 1 applies no entries"),
        (3, &[Starved(2)], Some(0), &[2], "node 2 keeps pausing"),
        (3, &[Starved(1), Starved(2)], Some(0), &[1, 2], "node 1 keeps pausing; node 2 keeps pausing"),
        (3, &[NoDescriptors(2)], Some(0), &[2], "node 2 is out of file descriptors"),
        (3, &[RejectsClients(2)], Some(0), &[2], "node 2 has no room for more connections"),
        (3, &[Unwritable(2)], Some(0), &[2], "node 2 cannot write new files: quota"),
        (
            3,
            &[Unwritable(2), Unwritable(3)],
            Some(0),
            &[],
            "node 2 cannot write new files: quota; node 3 cannot write new files: quota",
        ),
        (3, &[Stopping(2)], Some(0), &[2], "node 2 is stopping"),
        (3, &[Lagging(2)], Some(0), &[2], "node 2 is lagging"),
        (3, &[Lagging(2), Lagging(3)], Some(0), &[], "node 2 is lagging; node 3 is lagging"),
        (3, &[Detached(1)], Some(0), &[1], "node 1 is not in contact with the leader"),
        (3, &[Cut(2, 3)], Some(0), &[2, 3], "node 3 has no working link with node 2"),
        (3, &[Cut(3, 2), Lagging(2)], Some(0), &[2], "node 2 has no working link with node 3"),
        (3, &[Cut(2, 1), Cut(3, 1)], Some(0), &[1], "node 1 has no working link with node 2, node 3"),
        (3, &[Lost(3)], Some(0), &[3], "node 3 has no working link with node 1"),
        (5, &[Cut(1, 2)], Some(1), &[1, 2, 3, 4, 5], "node 2 has no working link with node 1"),
        (5, &[Cut(1, 2), Lagging(5)], Some(0), &[1, 2, 5], "node 2 has no working link with node 1; node 5 is lagging"),
    ];
    for &(size, faults, tolerated, stoppable, problems) in table {
        let health = cluster(size, faults);
        assert_eq!(health.failures_tolerated(), tolerated, "{faults:?}");
        let can_stop = (1..=size).filter(|id| health.failures_tolerated_after_stop(RaftId(*id)).is_some());
        assert_eq!(can_stop.collect::<Vec<_>>(), stoppable, "{faults:?}");
        let found: Vec<_> = (1..=size).filter_map(|id| health.problem(RaftId(id))).collect();
        let found: Vec<_> = found.iter().map(|text| text.split_once(" (").expect("it has a remedy").0).collect();
        assert_eq!(found.join("; "), problems);
    }
}

/// Found by simulation seed 874.
#[test]
fn slow_disk_is_reported_whatever_the_round_trip() {
    let ms = Duration::from_millis;
    for round_trip in [0, 100, 429].map(ms) {
        let limits = Limits::new(Duration::ZERO, round_trip);
        for (sync, is_working) in [(1_400, true), (1_500, false), (2_800, false), (9_000, false)] {
            let completed = Progress { last_sync: ms(sync), ..Progress::default() };
            for report in [completed, Progress { disk_stall: ms(sync), ..Progress::default() }] {
                let voter = Assessment::new(report.into(), 0, limits);
                assert_eq!(voter.is_working(), is_working, "{round_trip:?}: {voter:?}");
            }
        }
    }
}

#[test]
fn membership_change_needs_quorum_of_both_voter_sets() {
    let mut health = cluster(4, &[Down(3)]);
    health.voters.sets = [[1, 2, 3], [1, 2, 4]].map(|set| set.map(RaftId).into()).into();
    assert_eq!([1, 4].map(|id| health.failures_tolerated_after_stop(RaftId(id))), [None, Some(0)]);
}

#[test]
fn limit_on_new_locks_is_reported_once_and_blocks_no_stop() {
    let health = ClusterHealth { reached_limit: Some("requests_max"), ..cluster(3, &[]) };
    let problems: Vec<_> = (1..=3).filter_map(|id| health.problem(RaftId(id))).collect();
    assert!(
        matches!(&problems[..], [only] if only.starts_with("the cluster has reached requests_max")),
        "{problems:?}"
    );
    assert_eq!(health.failures_tolerated_after_stop(RaftId(1)), Some(0));
}

#[test]
fn cluster_can_commit_only_if_majority_stores_entries() {
    for (faults, can_commit) in [
        (&[Down(3), Lagging(4), Lagging(5)][..], false),
        (&[Down(3), HungDisk(4), Stopping(5)], false),
        (&[Down(3), Lagging(4), SlowApply(5)], true),
        (&[Starved(1), Starved(2), FullDisk(3), SlowDisk(4), NoMemory(5)], true),
    ] {
        assert_eq!(cluster(5, faults).can_commit(), can_commit, "{faults:?}");
    }
}

#[test]
fn removal_needs_majority_that_can_commit_before_and_after() {
    /// The cluster size, its faults, the nodes that can be removed, and those that can be with `force`.
    type Row<'a> = (u64, &'a [Fault], &'a [u64], &'a [u64]);
    let table: &[Row<'_>] = &[
        (1, &[], &[], &[]),
        (2, &[], &[1, 2], &[1, 2]),
        (2, &[Down(2)], &[], &[]),
        (2, &[HungDisk(2)], &[], &[1, 2]),
        (2, &[FullDisk(2)], &[2], &[1, 2]),
        (3, &[Down(3)], &[3], &[3]),
        (3, &[HungDisk(2)], &[2], &[1, 2, 3]),
        (3, &[FullDisk(2)], &[2], &[1, 2, 3]),
        (3, &[FullDisk(2), FullDisk(3)], &[], &[1, 2, 3]),
        (3, &[Lagging(2)], &[2], &[1, 2, 3]),
        (3, &[Cut(2, 3)], &[2, 3], &[1, 2, 3]),
        (3, &[Starved(1), Starved(2), Down(3)], &[3], &[3]),
        (3, &[NoMemory(2)], &[1, 2, 3], &[1, 2, 3]),
        (4, &[Down(4)], &[1, 2, 3, 4], &[1, 2, 3, 4]),
        (5, &[Down(4), HungDisk(5)], &[4, 5], &[1, 2, 3, 4, 5]),
    ];
    for &(size, faults, removable, forcible) in table {
        let health = cluster(size, faults);
        let allowed = |force| (1..=size).filter(|node| health.check_removal(*node, force).is_ok()).collect::<Vec<_>>();
        assert_eq!((&allowed(false)[..], &allowed(true)[..]), (removable, forcible), "{faults:?}");
    }
}

#[test]
fn rejected_removal_names_cause_and_remedy() {
    for (size, fault, force, parts) in [
        (1, Starved(1), false, ["node 1 is the only node", ""]),
        (2, Down(2), true, ["the cluster has no majority", "unreachable: 2. Start them first"]),
        (
            3,
            HungDisk(2),
            false,
            ["without node 1 the cluster would have no majority of working nodes: the disk", "--force"],
        ),
    ] {
        let error = cluster(size, &[fault]).check_removal(1, force).unwrap_err();
        assert!(error.starts_with(parts[0]) && error.contains(parts[1]), "{error}");
    }
}

#[test]
fn remedy_for_unreachable_node_names_its_credentials() {
    let problem = cluster(3, &[Fault::Down(2)]).problem(RaftId(2)).unwrap();
    assert!(problem.contains("wrong secret or certificate"), "{problem}");
}
