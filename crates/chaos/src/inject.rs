//! Injects the faults of a plan, one at a time. Each is something that also happens in production.

use std::time::Duration;

use leasehold_cli::exit::Failure;
use leasehold_cli::local_cluster::LocalCluster;
use leasehold_platform::net::Dialer;
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::NODES;
use super::network::{Conditions, Network, Party};
use super::plan::{FaultKind, HolderFault, NodeFault, Step};
use super::program::{Copy, ProcessTree};
use super::timeline::{Fault, Hold, Recorder, Target, Timeline};

/// If no lock is granted for this long, a fault hits a hold that began earlier.
const GRANT_WAIT: Duration = Duration::from_secs(1);
/// The latest moment at which a fault hits a new hold.
const HOLD_OFFSET_MAX: Duration = Duration::from_secs(2);
/// How long a release that is already in flight takes at most. Such a hold is no target.
const RELEASE_IN_FLIGHT: Duration = Duration::from_millis(50);
/// After an expiry, how long to wait for another copy to acquire the lock, and then for it to finish its work.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(3);
const SUCCESSOR_WORK: Duration = Duration::from_secs(1);
/// Responses are delayed by this much, so that there is time to drop one once a node has logged it.
const RESPONSE_DELAY: Duration = Duration::from_millis(50);
/// How long to wait for a response to drop. A program may hold one lock for the whole run.
const RESPONSE_WAIT: Duration = Duration::from_secs(5);
const DELAY_MAX: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Injector<'a> {
    pub(super) cluster: &'a mut LocalCluster,
    pub(super) network: &'a Network,
    pub(super) copies: &'a [Copy],
    pub(super) recorder: &'a Recorder,
    pub(super) frozen: Option<ProcessTree>,
}

impl Injector<'_> {
    /// Injects one fault and heals it. If this is canceled, call [`Self::heal`].
    pub(super) async fn inject(&mut self, step: Step) -> Result<(), Failure> {
        sleep(step.pause).await;
        self.cluster.ensure_running()?;
        match step.kind {
            FaultKind::Holder(fault) => self.strike_holder(fault, step).await,
            FaultKind::DropAcquire => {
                self.drop_response(step, "its acquire of", |timeline| timeline.last_delivered).await
            }
            FaultKind::DropRelease => {
                self.drop_response(step, "its release of", |timeline| timeline.last_released).await
            }
            FaultKind::Node { fault, is_leader } => self.strike_node(fault, is_leader, step).await?,
            FaultKind::LoseQuorum => {
                let ids = vec![step.node, step.node % NODES + 1];
                self.begin_in_cluster(step, &ids, format!("nodes {} and {} are killed: no quorum", ids[0], ids[1]));
                ids.into_iter().for_each(|id| self.cluster.node_mut(id).kill());
                sleep(step.duration).await;
            }
            FaultKind::RestartAll => {
                for id in 1..=NODES {
                    self.begin_in_cluster(step, &[id], format!("node {id} is stopped and started again"));
                    self.cluster.node(id).signal(Signal::TERM);
                    while self.cluster.node_mut(id).poll_exit().is_none() {
                        sleep(POLL_INTERVAL).await;
                    }
                    self.heal().await?;
                }
            }
            FaultKind::Delay => {
                let delay = DELAY_MAX.mul_f64(step.fraction.max(0.1));
                let description = format!("all traffic is delayed by {} ms", delay.as_millis());
                self.begin(step, Target::Nodes((1..=NODES).collect()), description);
                self.set(|conditions| (conditions.copy_delay, conditions.peer_delay) = (delay, delay));
                sleep(step.duration).await;
            }
        }
        self.heal().await
    }

    /// Ends the current fault, and waits until the cluster has recovered from it.
    pub(super) async fn heal(&mut self) -> Result<(), Failure> {
        let unready_nodes = self.network.conditions.borrow().unready_nodes.clone();
        let end_fault = |timeline: &mut Timeline, now| {
            timeline.faults.last_mut().map(|fault| fault.ended.get_or_insert(now));
        };
        if !unready_nodes.is_empty() {
            self.set(|conditions| conditions.isolated = None);
            for id in unready_nodes {
                let node = self.cluster.node_mut(id);
                node.signal(Signal::CONT);
                // An interrupted restart leaves a node that is still stopping.
                if self
                    .recorder
                    .read(|timeline| timeline.faults.last().is_some_and(|fault| fault.kind == FaultKind::RestartAll))
                {
                    node.kill();
                }
            }
            self.cluster.start_all()?;
            self.cluster.wait_for_leader(&Dialer::tcp()).await?;
        }
        self.recorder.update(end_fault);
        self.set(Conditions::heal);
        self.resume();
        Ok(())
    }

    async fn strike_node(&mut self, fault: NodeFault, is_leader: bool, step: Step) -> Result<(), Failure> {
        let leader = self.cluster.wait_for_leader(&Dialer::tcp()).await?;
        let id = if is_leader { leader } else { step.node };
        let verb = match fault {
            NodeFault::Kill => "killed",
            NodeFault::Freeze => "frozen",
            NodeFault::Isolate => "cut off from the other nodes",
        };
        self.begin_in_cluster(
            step,
            &[id],
            format!("node {id}{} is {verb}", if id == leader { ", the leader," } else { "" }),
        );
        match fault {
            NodeFault::Kill => self.cluster.node_mut(id).kill(),
            NodeFault::Freeze => self.cluster.node(id).signal(Signal::STOP),
            NodeFault::Isolate => self.set(|conditions| conditions.isolated = Some(Party::Node(id))),
        }
        sleep(step.duration).await;
        Ok(())
    }

    async fn strike_holder(&mut self, fault: HolderFault, step: Step) {
        let (copy, hold, frozen_at) = self.freeze_holder(step.fraction).await;
        let verb = match fault {
            HolderFault::Freeze => "is frozen",
            HolderFault::Isolate => "is cut off from the cluster",
            HolderFault::Terminate => "gets SIGTERM",
            HolderFault::Kill => "is killed",
        };
        let description = format!("copy {copy} {verb} while it holds {}", hold.label());
        self.begin(step, Target::Holder { copy, token: hold.token }, description);
        self.update_fault(|fault| fault.started = frozen_at);
        self.update_fault(|record| record.is_hit = matches!(fault, HolderFault::Terminate | HolderFault::Kill));
        match fault {
            HolderFault::Freeze => self.wait_for_takeover(&hold).await,
            HolderFault::Isolate => {
                self.set(|conditions| conditions.isolated = Some(Party::Copy(copy)));
                self.resume();
                self.wait_for_takeover(&hold).await;
            }
            HolderFault::Terminate => self.copies[copy - 1].terminate().await,
            HolderFault::Kill => _ = self.frozen.take().inspect(|tree| tree.signal(Signal::KILL)),
        }
    }

    /// Freezes a copy at about `fraction` of its hold. Returns the copy, the hold and the time. If the hold turns out to
    /// be over, the copy resumes at once, and the next hold is hit earlier.
    async fn freeze_holder(&mut self, mut fraction: f64) -> (usize, Hold, Duration) {
        let recorder = self.recorder;
        let target = |timeline: &Timeline, hold: &Hold| {
            let is_held = hold.ended.is_none() && timeline.is_holder_running(hold, recorder.now());
            hold.copy().filter(|_| is_held).map(|copy| (copy, hold.clone()))
        };
        loop {
            let (typical, before) = recorder.read(|timeline| (typical_hold(timeline), timeline.last_delivered));
            let next_grant = recorder.wait_for(|timeline| timeline.last_delivered.filter(|last| Some(*last) != before));
            let found = if let Ok(token) = timeout(GRANT_WAIT, next_grant).await {
                sleep_precisely(typical.mul_f64(fraction).min(HOLD_OFFSET_MAX)).await;
                recorder.read(|timeline| target(timeline, timeline.holds.get(&token)?))
            } else {
                recorder.read(|timeline| timeline.holds.values().rev().find_map(|hold| target(timeline, hold)))
            };
            if let Some((copy, hold)) = found {
                let frozen_at = recorder.now();
                self.frozen = self.copies[copy - 1].tree().inspect(|tree| tree.freeze());
                if self.frozen.is_some() && timeout(RELEASE_IN_FLIGHT, self.wait_for_end(hold.token)).await.is_err() {
                    return (copy, hold, frozen_at);
                }
                self.resume();
            }
            fraction *= 0.8;
        }
    }

    /// Waits until the hold has expired and another copy has worked under the lock.
    async fn wait_for_takeover(&self, hold: &Hold) {
        if !self.wait_for_end(hold.token).await {
            return self.recorder.print_progress("  its release was already in flight");
        }
        self.update_fault(|fault| fault.is_hit = true);
        let successor = self.recorder.wait_for(|timeline| timeline.successor(hold, Duration::MAX).cloned());
        let result = match timeout(SUCCESSOR_WAIT, successor).await {
            Ok(successor) => {
                let _is_still_working = timeout(SUCCESSOR_WORK, self.wait_for_end(successor.token)).await;
                format!("copy {} took the lock", successor.copy().unwrap_or_default())
            }
            Err(_) => "no other copy took the lock".to_owned(),
        };
        self.recorder.print_progress(&format!("  its lease expired and {result}; the fault ends"));
    }

    /// Returns whether the hold was lost.
    async fn wait_for_end(&self, token: u64) -> bool {
        let end = |hold: &Hold| hold.ended.map(|_| hold.is_lost);
        self.recorder.wait_for(|timeline| timeline.holds.get(&token).map_or(Some(false), end)).await
    }

    /// Breaks the connections of the next copy whose hold `last_token` reports.
    async fn drop_response(&mut self, step: Step, request: &str, last_token: fn(&Timeline) -> Option<u64>) {
        self.set(|conditions| conditions.copy_delay = RESPONSE_DELAY);
        let started = self.recorder.now();
        // A response that was logged before this point may already have passed.
        sleep(RESPONSE_DELAY).await;
        let before = self.recorder.read(last_token);
        let next = self.recorder.wait_for(|timeline| {
            let hold = timeline.holds.get(&last_token(timeline).filter(|token| Some(*token) != before)?)?;
            Some((hold.copy()?, hold.clone()))
        });
        let Ok((copy, hold)) = timeout(RESPONSE_WAIT, next).await else {
            let description = "the copies' traffic was delayed, but there was no response to drop".to_owned();
            self.begin(Step { kind: FaultKind::Delay, ..step }, Target::Nodes((1..=NODES).collect()), description);
            return self.update_fault(|fault| fault.started = started);
        };
        self.set(|conditions| conditions.break_connections(copy));
        let description = format!("copy {copy} loses the response to {request} {}", hold.label());
        self.begin(step, Target::Holder { copy, token: hold.token }, description);
        self.update_fault(|fault| fault.is_hit = true);
    }

    fn resume(&mut self) {
        self.frozen.take().inspect(|tree| tree.signal(Signal::CONT));
    }

    fn set(&self, change: impl FnOnce(&mut Conditions)) {
        self.network.conditions.send_modify(change);
    }

    fn begin_in_cluster(&self, step: Step, nodes: &[u64], description: String) {
        self.set(|conditions| conditions.unready_nodes = nodes.to_vec());
        self.begin(step, Target::Nodes(nodes.to_vec()), description);
    }

    fn begin(&self, Step { kind, .. }: Step, target: Target, description: String) {
        self.recorder.print_progress(&description);
        self.recorder.update(|timeline, started| {
            timeline.faults.push(Fault { kind, target, description, started, ended: None, is_hit: false });
        });
    }

    fn update_fault(&self, change: impl FnOnce(&mut Fault)) {
        self.recorder.update(|timeline, _| _ = timeline.faults.last_mut().map(change));
    }
}

/// Returns the median time for which the copies have recently held a lock that they released.
fn typical_hold(timeline: &Timeline) -> Duration {
    let released = timeline.holds.values().rev().filter(|hold| !hold.is_lost);
    let mut times: Vec<_> = released.filter_map(|hold| hold.ended?.checked_sub(hold.delivered?.1)).take(21).collect();
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or(HOLD_OFFSET_MAX)
}

/// tokio's timers have a resolution of a millisecond, which is too coarse for a short hold. Blocking is harmless,
/// because the proxies run on other threads.
async fn sleep_precisely(duration: Duration) {
    if duration < Duration::from_millis(10) { std::thread::sleep(duration) } else { sleep(duration).await }
}
