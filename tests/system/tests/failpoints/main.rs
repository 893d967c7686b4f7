//! Injects a fault at every failpoint of a node under load: the process is killed there, as if by `kill -9`, or the
//! step fails. The node is then restarted, the cluster must recover, and every invariant must hold on the client
//! history and the logs. The tests fail if a failpoint is never hit or has no test case.
//!
//! `LEASEHOLD_SWEEP=full` tests each failpoint on both the leader and a follower, and with both EIO and ENOSPC. By
//! default, the seed chooses. `LEASEHOLD_SWEEP=short` tests only one effect per failpoint: either a crash or an error.

mod bootstrap;
mod compaction;
mod corruption;
mod deferral;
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

/// A case fails if its failpoint is not hit, so having a case for every failpoint ensures that all of them are hit.
#[test]
fn every_failpoint_has_a_case() {
    let mut covered = BTreeSet::new();
    covered.extend(serving::CASES.iter().map(|(point, _)| *point));
    covered.extend(compaction::CASES);
    covered.extend(deferral::CASES.iter().map(|(point, _)| *point));
    covered.extend(deferral::INSTALL_CASES);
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
