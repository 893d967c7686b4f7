//! A harness that injects faults, one at a time, into a cluster under load.

use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use anyhow::{Context, Result, ensure};
use leasehold_failpoints::{Kind, POINTS};
use leasehold_system_tests::TestRun;
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::{ClusterOptions, ExitOrCondition, StatusClient};
use leasehold_testkit::failpoints::FailpointClient;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::sync::{Semaphore, SemaphorePermit};

/// Maximum number of concurrent clusters, chosen to suit a small machine.
const CONCURRENT_CLUSTERS: usize = 2;
/// Number of further entries that a node must apply to count as having survived an injected error.
const ENTRIES_AFTER_ERROR: u64 = 20;
/// Number of entries within which a node hits every failpoint twice. The rarest is a purge, after 256 entries and the
/// next snapshot.
const ENTRIES_UNTIL_HIT_MAX: u64 = 700;
/// Exit code of a node that hit a fatal error.
pub(crate) const EXIT_INTERNAL: i32 = 70;

static CLUSTER_PERMITS: Semaphore = Semaphore::const_new(CONCURRENT_CLUSTERS);

/// The fault injected at a failpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailpointEffect {
    /// The process is killed.
    Abort,
    /// The step fails with EIO.
    IoError,
    /// The step fails with ENOSPC.
    DiskFull,
}

impl FailpointEffect {
    pub(crate) fn action(self) -> &'static str {
        match self {
            Self::Abort => "abort,times=1",
            Self::IoError => "error(EIO),times=1",
            Self::DiskFull => "error(ENOSPC),times=1",
        }
    }

    /// Returns the message that a node logs when this fault stops it.
    fn expected_log_message(self) -> &'static str {
        match self {
            Self::Abort => "a failpoint fires",
            Self::IoError => "Input/output error",
            Self::DiskFull => "No space left on device",
        }
    }
}

/// Returns whether to try every combination, rather than a subset chosen by the seed.
pub(crate) fn is_full_sweep() -> bool {
    std::env::var("LEASEHOLD_SWEEP").is_ok_and(|sweep| sweep == "full")
}

/// Returns whether an error can be injected at `point`.
pub(crate) fn can_return_error(point: &str) -> bool {
    POINTS.iter().any(|known| known.name == point && matches!(known.kind, Kind::Fallible | Kind::FallibleSkippable))
}

/// Returns the effects to test at `point`, depending on `LEASEHOLD_SWEEP`.
pub(crate) fn choose_effects(point: &str, rng: &mut StdRng) -> Vec<FailpointEffect> {
    let error = if rng.random() { FailpointEffect::IoError } else { FailpointEffect::DiskFull };
    match std::env::var("LEASEHOLD_SWEEP").as_deref() {
        _ if !can_return_error(point) => vec![FailpointEffect::Abort],
        Ok("full") => vec![FailpointEffect::Abort, FailpointEffect::IoError, FailpointEffect::DiskFull],
        Ok("short") => vec![if rng.random() { FailpointEffect::Abort } else { error }],
        _ => vec![FailpointEffect::Abort, error],
    }
}

/// Waits until another cluster may be started.
pub(crate) async fn acquire_cluster_permit() -> Result<SemaphorePermit<'static>> {
    Ok(CLUSTER_PERMITS.acquire().await?)
}

/// Returns options that make snapshots and checkpoints frequent.
pub(crate) fn frequent_snapshot_options(keep_entries: u64) -> ClusterOptions {
    let keep = format!("keep-entries = {keep_entries}");
    let frequent_writes = ["snapshot-entries = 60", &keep, "checkpoint-interval = \"50ms\""];
    // Avoid spurious elections on a busy machine. The cluster should only elect a new leader when a failpoint has
    // killed the old one.
    let slow_elections = ["heartbeat = \"100ms\"", "election-min = \"600ms\"", "election-max = \"1200ms\""];
    let tuning = frequent_writes.iter().chain(&slow_elections).map(ToString::to_string).collect();
    ClusterOptions { tuning, failpoints: true, ..ClusterOptions::default() }
}

/// A cluster under load, with failpoints enabled.
pub(crate) struct Harness {
    pub(crate) run: TestRun,
    pub(crate) rng: StdRng,
    _permit: SemaphorePermit<'static>,
}

impl Harness {
    pub(crate) async fn start(test: &str, options: ClusterOptions) -> Result<Self> {
        let permit = acquire_cluster_permit().await?;
        let run = TestRun::start_without_permit("failpoints", test, options).await?;
        let rng = StdRng::seed_from_u64(run.seed());
        Ok(Self { run, rng, _permit: permit })
    }

    pub(crate) fn failpoints(&self, id: u64) -> FailpointClient {
        self.run.cluster.node(id).failpoints()
    }

    pub(crate) async fn leader_and_followers(&self) -> Result<(u64, Vec<u64>)> {
        let leader = self.run.cluster.wait_for_leader().await?;
        Ok((leader, self.run.cluster.ids().into_iter().filter(|id| *id != leader).collect()))
    }

    pub(crate) async fn random_follower(&mut self) -> Result<u64> {
        let (_, followers) = self.leader_and_followers().await?;
        followers.choose(&mut self.rng).copied().context("no follower")
    }

    /// Arms a failpoint on running nodes. It randomly fires on the first or the second hit.
    pub(crate) async fn arm_failpoint(&mut self, nodes: &[u64], point: &str, effect: FailpointEffect) -> Result<()> {
        let skipped_hits = self.rng.random_range(0..2);
        for id in nodes {
            self.failpoints(*id).set(point, &format!("{},after={skipped_hits}", effect.action())).await?;
        }
        Ok(())
    }

    /// Waits until the armed failpoint fires on one of `nodes`, restarts that node if it exited, and waits for the
    /// cluster to recover. `down` lists nodes that were stopped on purpose. Returns a description of the outcome.
    pub(crate) async fn wait_for_failpoint_and_heal(
        &mut self,
        nodes: &[u64],
        point: &str,
        effect: FailpointEffect,
        down: &[u64],
    ) -> Result<String> {
        let start = Moment::now();
        let log_offsets: Vec<usize> = nodes.iter().map(|id| self.run.cluster.node(*id).log_text().len()).collect();
        let result = self.wait_for_hit(nodes, point).await;
        let result = result.with_context(|| format!("{point} with {} was not hit on {nodes:?}", effect.action()))?;
        let (id, outcome) = match result {
            ExitOrCondition::Exited { id, status } => (id, self.check_exit(id, status, effect)),
            ExitOrCondition::ConditionMet(id) => (id, self.wait_for_progress_or_exit(id, effect).await),
        };
        let at = nodes.iter().position(|node| *node == id).map_or(0, |at| log_offsets[at]);
        let outcome = outcome.with_context(|| {
            format!("{point} with {}:\n{}", effect.action(), log_tail(&self.run.cluster.node(id).log_text()[at..]))
        })?;
        self.heal(nodes, down).await.with_context(|| format!("after {point} with {}", effect.action()))?;
        Ok(format!("node {id} {outcome}, whole again after {} ms", start.elapsed().as_millis()))
    }

    /// Waits until `point` fires on one of `nodes`. On a slow machine, the log can take several timeouts to get there.
    async fn wait_for_hit(&mut self, nodes: &[u64], point: &str) -> Result<ExitOrCondition<u64>> {
        let clients: Vec<(u64, FailpointClient)> = nodes.iter().map(|id| (*id, self.failpoints(*id))).collect();
        let fired = || async {
            for (id, failpoints) in &clients {
                // The request fails if the node has just exited or has not started yet.
                if failpoints.get(point).await.is_ok_and(|point| point.fired > 0) {
                    return Some(*id);
                }
            }
            None
        };
        let (mut first, mut previous) = (None, 0);
        loop {
            let timeout = match self.run.cluster.wait_for_exit_or_condition(nodes, fired).await {
                Ok(hit) => return Ok(hit),
                Err(timeout) => timeout,
            };
            let applied = self.run.cluster.applied_index(nodes[0]).await.unwrap_or(0);
            if applied <= previous || applied > *first.get_or_insert(applied) + ENTRIES_UNTIL_HIT_MAX {
                return Err(timeout);
            }
            previous = applied;
        }
    }

    /// Clears the failpoints, restarts stopped nodes, and waits until all nodes have caught up and are serving.
    pub(crate) async fn heal(&mut self, nodes: &[u64], down: &[u64]) -> Result<()> {
        for id in nodes.iter().chain(down) {
            let failpoints = self.failpoints(*id);
            self.run.cluster.node_mut(*id).clear_startup_failpoints();
            // A node that has exited, or is about to, does not respond.
            if self.run.cluster.node(*id).is_responsive() {
                self.run.cluster.wait_for_exit_or_condition(&[*id], || async { failpoints.clear().await.ok() }).await?;
            }
            if !self.run.cluster.node(*id).is_responsive() {
                self.run.cluster.node_mut(*id).start()?;
            }
        }
        self.run.cluster.wait_until_caught_up().await?;
        self.run.wait_for_progress().await
    }

    /// Checks that the node exited in the way that `effect` requires.
    fn check_exit(&self, id: u64, status: ExitStatus, effect: FailpointEffect) -> Result<String> {
        let log_text = self.run.cluster.node(id).log_text();
        if effect == FailpointEffect::Abort {
            ensure!(status.signal() == Some(9), "expected SIGKILL, got {status}");
            return Ok("killed".into());
        }
        ensure!(status.code() == Some(EXIT_INTERNAL), "expected exit code {EXIT_INTERNAL}, got {status}");
        ensure!(
            log_text.contains(effect.expected_log_message()),
            "the node did not log {:?}",
            effect.expected_log_message()
        );
        Ok(format!("stopped, saying {:?}", effect.expected_log_message()))
    }

    async fn wait_for_progress_or_exit(&mut self, id: u64, effect: FailpointEffect) -> Result<String> {
        let address = self.run.cluster.node(id).client_address();
        let applied = || applied_index(&address, id);
        let reached = match self.run.cluster.wait_for_exit_or_condition(&[id], applied).await? {
            ExitOrCondition::Exited { status, .. } => return self.check_exit(id, status, effect),
            ExitOrCondition::ConditionMet(applied) => applied,
        };
        let has_advanced = || async { applied().await.filter(|now| *now >= reached + ENTRIES_AFTER_ERROR) };
        match self.run.cluster.wait_for_exit_or_condition(&[id], has_advanced).await? {
            ExitOrCondition::Exited { status, .. } => self.check_exit(id, status, effect),
            ExitOrCondition::ConditionMet(_) => {
                ensure!(effect != FailpointEffect::Abort, "the process should have been killed");
                self.run.wait_for_progress().await?;
                match self.run.cluster.node_mut(id).poll_exit() {
                    Some(status) => self.check_exit(id, status, effect),
                    None => Ok("went on".into()),
                }
            }
        }
    }
}

pub(crate) async fn applied_index(address: &str, id: u64) -> Option<u64> {
    StatusClient::applied_index(&StatusClient::fetch(address).await?, id)
}

fn log_tail(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(30)..].join("\n")
}

/// Prints one line with the failpoint, the injected fault and the outcome.
pub(crate) fn report_failpoint(point: &str, effect: FailpointEffect, outcome: &str) {
    report_outcome(&format!("failpoint {point} | {}", effect.action()), outcome);
}

/// Prints one line with an action and its outcome.
pub(crate) fn report_outcome(description: &str, outcome: &str) {
    eprintln!("{description} | {outcome}");
}
