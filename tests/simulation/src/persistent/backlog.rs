//! Leaves followers behind before the faults begin, and restarts them behind a slow link.
//!
//! Replicating tens of thousands of entries would take longer than the rest of the run. Blank entries are therefore
//! written directly to the disks of stopped nodes, as if the last leader had replicated them.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use leasehold_client::{Acquisition, Client, ClientOptions, Wait};
use leasehold_consensus::Tuning;
use leasehold_testkit::clock::Moment;
use rand::RngExt;
use rand::seq::IteratorRandom;
use serde::{Deserialize, Serialize};

use super::PersistentFaultRun;
use crate::bandwidth;
use crate::disk::CrashKind;
use crate::host::{grpc_endpoint, node_name};

/// With default settings, a log keeps at least 10,000 entries.
const LONG_LOG_ENTRIES: Range<u64> = 10_000..20_000;
/// 2 to 3 Mbit/s.
const BYTES_PER_SECOND: Range<u64> = 250_000..375_000;
/// Each of these acquires adds 32 KB of lock names to the state.
const SNAPSHOT_ACQUIRES: Range<u64> = 18..29;
const LOCKS_PER_ACQUIRE: u64 = 64;
const NAME_BYTES: usize = 500;
/// Longer than the rest of the run.
const TTL: Duration = Duration::from_secs(600);

/// What the lagging followers lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Backlog {
    /// No follower lags.
    None,
    /// The last few entries of a long log.
    FewEntries,
    /// Most of a long log.
    Log,
    /// Entries that were purged, so they need a snapshot.
    Snapshot,
}

impl fmt::Display for Backlog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl PersistentFaultRun<'_, '_> {
    /// Stops the lagging followers and advances the others. Returns the leader, or `None` after a violation.
    pub(super) fn build_backlog(&mut self, mut leader: u64) -> Result<Option<u64>> {
        let backlog = self.plan.backlog;
        if backlog == Backlog::FewEntries {
            let Some(elected) = self.extend_logs()? else { return Ok(None) };
            leader = elected;
        }
        let count = if self.random.random_ratio(3, 4) { self.failures_tolerated() } else { 1 };
        let followers = self.probes.keys().copied().filter(|id| *id != leader);
        self.lagging = followers.sample(&mut self.random, count);
        for id in &self.lagging {
            self.run.env.crash_node(*id, CrashKind::ProcessKill, u64::MAX);
        }
        let acquires = if backlog == Backlog::Snapshot { self.random.random_range(SNAPSHOT_ACQUIRES) } else { 1 };
        let options = self.run.env.client_options(&mut self.random);
        let options = ClientOptions { endpoints: vec![grpc_endpoint(leader)], ..options };
        if self.call(acquire_many(options, self.run.step, acquires))?.flatten().is_none() {
            self.record_violation(&format!("no locks are granted without nodes {:?}", self.lagging));
            return Ok(None);
        }
        if backlog == Backlog::FewEntries { Ok(Some(leader)) } else { self.extend_logs() }
    }

    /// Restarts the running nodes with a longer log. Returns the leader, or `None` after a violation.
    fn extend_logs(&mut self) -> Result<Option<u64>> {
        let nodes: Vec<u64> = self.probes.keys().copied().filter(|id| !self.lagging.contains(id)).collect();
        let disks: Vec<_> = nodes.iter().map(|id| self.run.env.nodes[id].disk.clone()).collect();
        let are_logs_equal = || {
            let last = disks[0].last_log_id_if_synced();
            last.is_some() && disks.iter().all(|disk| disk.last_log_id_if_synced() == last)
        };
        if !self.run.step_while(Moment::now(), |_| !are_logs_equal())? {
            self.record_violation("the logs of an idle cluster never have the same length");
            return Ok(None);
        }
        let (needs_snapshot, end) = (self.plan.backlog == Backlog::Snapshot, disks[0].log_indexes().end);
        let (count, Tuning { snapshot_entries, keep_entries, .. }) = if needs_snapshot {
            // The first snapshot may be due right away. The second must free a whole batch, which is 256 entries.
            (400, Tuning { snapshot_entries: 100, keep_entries: 20, ..Tuning::default() })
        } else {
            (self.random.random_range(LONG_LOG_ENTRIES), Tuning::default())
        };
        let tuning = Tuning { snapshot_entries, keep_entries, ..self.run.env.tuning.lock().clone() };
        *self.run.env.tuning.lock() = tuning;
        self.run.env.monitor.log(format_args!("backlog: nodes {nodes:?} get {count} blank entries"));
        for (id, disk) in nodes.iter().zip(&disks) {
            self.run.env.crash_node(*id, CrashKind::ProcessKill, self.run.step);
            disk.append_blank_entries(count);
        }
        let is_purged = || disks.iter().all(|disk| disk.log_indexes().start >= end);
        if needs_snapshot && !self.run.step_while(Moment::now(), |_| !is_purged())? {
            self.record_violation("the nodes do not purge their logs");
            return Ok(None);
        }
        self.run.step()?;
        // This transfers leadership to the preferred node again.
        self.run.env.sim.bounce(self.host);
        self.wait_until_healthy(Moment::now(), self.run.env.topology.preferred_leader, "with a longer log")
    }

    /// Restarts the lagging followers. Returns how long their link needs for what they lack, in ms.
    pub(super) fn start_lagging_nodes(&mut self, leader: u64) -> Result<u64> {
        if self.lagging.is_empty() {
            return Ok(0);
        }
        let env = &self.run.env;
        let (source, mut bytes) = (&env.nodes[&leader].disk, 0);
        for id in &self.lagging {
            let next = env.nodes[id].disk.log_indexes().end;
            bytes += source.replication_bytes_from(next);
            bytes += if next < source.log_indexes().start { env.snapshot_bytes(leader)? } else { 0 };
        }
        let bytes_per_second = self.random.random_range(BYTES_PER_SECOND);
        bandwidth::limit(self.lagging.iter().map(|id| env.sim.lookup(node_name(*id))).collect(), bytes_per_second);
        let transfer_ms = bytes * 1_000 / bytes_per_second;
        env.monitor.record_cases(&format!("lagging followers/{}", self.plan.backlog), self.lagging.len() as u64);
        env.monitor.record_cases("lagging followers/ms of transfers", transfer_ms);
        self.run.start_nodes(&self.lagging);
        Ok(transfer_ms)
    }
}

/// Returns `None` unless all locks were granted.
async fn acquire_many(options: ClientOptions, prefix: u64, acquires: u64) -> Option<()> {
    let client = Client::connect(options).await.ok()?;
    let acquire = |number| {
        let names: Vec<String> = (0..LOCKS_PER_ACQUIRE)
            .map(|lock| format!("{:x<NAME_BYTES$}", format!("{prefix}-{number}-{lock}")))
            .collect();
        Box::pin(client.raw(names.iter().map(String::as_str)).ttl(TTL).run(Wait::Try))
    };
    let results = join_all((0..acquires).map(acquire)).await;
    results.iter().all(|result| matches!(result, Ok(Acquisition::Acquired(_)))).then_some(())
}
