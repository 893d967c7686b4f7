//! Something goes wrong at every failpoint of a node, under clients at work: its process ends there, as by kill -9, or
//! the step fails there. The node is started again, the cluster heals, and every invariant holds on what the clients
//! saw and on the logs. A failpoint that is never come by fails its test, and so does one that no test is about.
//!
//! `LEASEHOLD_SWEEP=full` lets each process end on the leader and on a follower, and each error be EIO and ENOSPC;
//! otherwise the seed chooses. With `short` each failpoint does one thing: the process ends, or the step fails.

mod bootstrap;
mod compaction;
mod corruption;
mod elections;
mod harness;
mod lifecycle;
mod power_loss;
mod rejoin;
mod serving;
mod snapshots;
mod truncation;

use std::collections::BTreeSet;

use leasehold_failpoints::POINTS;

/// Each case fails when its failpoint is not hit; so all are hit if all have a case.
#[test]
fn every_failpoint_has_a_case() {
    let mut covered = BTreeSet::new();
    covered.extend(serving::CASES.iter().map(|(point, _)| *point));
    covered.extend(compaction::CASES);
    covered.extend(elections::CASES);
    covered.extend(bootstrap::CASES.iter().map(|(point, _, _)| *point));
    covered.extend(rejoin::JOINER_CASES);
    covered.extend(rejoin::LEADER_CASES);
    covered.extend(snapshots::RECEIVE_CASES);
    covered.extend(snapshots::SEND_CASES);
    covered.extend(snapshots::PURGE_CASES);
    covered.extend(lifecycle::CASES.iter().map(|(point, _)| *point));
    covered.extend(lifecycle::SNAPSHOT_AHEAD_CASES);
    covered.extend(lifecycle::SHUTDOWN_CASES);
    covered.extend(truncation::CASES);
    let missing: Vec<_> = POINTS.iter().map(|point| point.name).filter(|name| !covered.contains(name)).collect();
    assert!(missing.is_empty(), "no case hits {missing:?}");
}
