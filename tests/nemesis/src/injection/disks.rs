//! Power cuts and disk pauses.

use anyhow::{Context, Result};
use leasehold_testkit::disk::Disk;
use leasehold_testkit::failpoints::FailpointClient;

use super::super::testbed::Testbed;
use super::{FaultState, Victim};

fn node_disk(testbed: &mut Testbed, id: u64) -> Result<&mut Disk> {
    let index = usize::try_from(id - 1)?;
    testbed.disks.get_mut(index).with_context(|| format!("node {id} has no disk of its own"))
}

/// Cuts power to the victims' disks, then kills their processes.
pub(super) fn cut_power(testbed: &mut Testbed, victim: Victim) -> Result<FaultState> {
    for id in victim_node_ids(testbed, victim) {
        node_disk(testbed, id)?.cut_power()?;
        testbed.node(id).kill();
    }
    Ok(FaultState::Stateless)
}

/// Remounts the victims' disks, which retain only the data that was synced.
pub(super) fn restore_power(testbed: &mut Testbed, victim: Victim) -> Result<()> {
    for id in victim_node_ids(testbed, victim) {
        node_disk(testbed, id)?.restore_power()?;
    }
    Ok(())
}

fn victim_node_ids(testbed: &Testbed, victim: Victim) -> Vec<u64> {
    match victim {
        Victim::Node(id) => vec![id],
        Victim::AllNodes => testbed.node_ids().collect(),
        Victim::Client(_) => Vec::new(),
    }
}

/// Returns whether the failpoint is located just before an fsync.
fn is_fsync_failpoint(name: &str) -> bool {
    name.ends_with("sync::before") || name.ends_with("flush::before")
}

fn node_failpoints(testbed: &mut Testbed, id: u64) -> FailpointClient {
    FailpointClient::new(testbed.node(id).addresses.http.clone())
}

/// Blocks every subsequent fsync on the victim nodes.
pub(super) async fn pause_disks(testbed: &mut Testbed, victim: Victim, notes: &mut Vec<String>) {
    for id in victim_node_ids(testbed, victim) {
        let points = node_failpoints(testbed, id);
        let all = points.list().await.unwrap_or_default();
        let mut paused = 0;
        // Skip the failpoint in the thread that requests a log flush: only the thread that performs the flush blocks on
        // the disk.
        let should_pause = |name: &str| is_fsync_failpoint(name) && name != "log::flush::before";
        for point in all.iter().filter(|point| should_pause(&point.name)) {
            paused += u32::from(points.set(&point.name, "pause").await.is_ok());
        }
        notes.push(format!("node {id}: {paused} kinds of fsync wait"));
    }
}

pub(super) async fn resume_disks(testbed: &mut Testbed, victim: Victim) {
    for id in victim_node_ids(testbed, victim) {
        // Errors are ignored because a dead node has no failpoints to clear.
        let _ = node_failpoints(testbed, id).clear().await;
    }
}
