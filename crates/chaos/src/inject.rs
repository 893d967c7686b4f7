//! Injects the faults of a plan, one at a time. Each is something that also happens in production.

use std::time::Duration;

use leasehold_command_io::exit::Failure;
use leasehold_local_cluster::{Fault as ClusterFault, Faults, LocalCluster};
use leasehold_platform::net::Dialer;
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::aim::Budget;
use super::groups::TAKEOVERS_MIN;
use super::network::{Conditions, Network};
use super::operator::Operator;
use super::plan::{FORCE_RELEASE, FaultKind, NodeFault, Step, plan};
use super::program::Copy;
use super::timeline::{Fault, Recorder, Target, Timeline};

/// The first fault waits for this many holds to end, or for the margin. That shows how long a hold lasts, and what
/// goes wrong without any fault.
const WARM_UP_HOLDS: usize = 10;
/// The margin is a tenth of the run, up to this. No fault begins within it before the end, either.
const MARGIN_MAX: Duration = Duration::from_secs(5);
/// Force-releases get this much time before the other faults begin. From then on, they get half of the time.
const HEAD_START: Duration = Duration::from_secs(4);
/// Responses are delayed by this much, so that there is time to drop one once a node has logged it.
const RESPONSE_DELAY: Duration = Duration::from_millis(50);
/// How long to wait for a response to drop. A program may hold one lock for the whole run.
const RESPONSE_WAIT: Duration = Duration::from_secs(5);
const DELAY_MAX: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Injector<'a> {
    pub(super) cluster: &'a mut LocalCluster,
    pub(super) dialer: &'a Dialer,
    pub(super) network: &'a Network,
    pub(super) copies: &'a [Copy],
    pub(super) recorder: &'a Recorder,
    pub(super) operator: &'a Operator,
    pub(super) budget: Budget<'a>,
}

impl Injector<'_> {
    /// Injects faults until shortly before the end of the run. If this is canceled, call [`Self::heal`].
    pub(super) async fn follow_plan(&mut self, seed: u64) -> Result<(), Failure> {
        let (recorder, Budget { faults, duration, .. }) = (self.recorder, self.budget);
        let margin = MARGIN_MAX.min(duration / 10);
        let has_warmed_up =
            |timeline: &Timeline| timeline.holds.values().filter_map(|hold| hold.ended).nth(WARM_UP_HOLDS - 1);
        let _is_slow = timeout(margin, recorder.wait_for(has_warmed_up)).await;
        // Two plans, so that the seed fixes the order of the other faults, however many force-releases fit between them.
        let nodes = self.node_count();
        let [mut force_releases, mut others] = [true, false].map(|is_forced| {
            plan(seed, nodes, faults.0.iter().copied().filter(move |kind| (*kind == FORCE_RELEASE) == is_forced))
        });
        let (mut force_time, mut other_time) = (Duration::ZERO, Duration::ZERO);
        loop {
            let started = recorder.now();
            let is_forced = faults.has(FORCE_RELEASE)
                && (faults.0.len() == 1 || self.is_force_release_due(force_time <= other_time + HEAD_START));
            let Some(step) = (if is_forced { force_releases.next() } else { others.next() }) else { return Ok(()) };
            let pause = if is_forced { Duration::ZERO } else { step.pause };
            if started + pause + margin >= self.budget.end() {
                return Ok(());
            }
            sleep(pause).await;
            self.wait_for_diagnosis().await;
            self.inject(step).await?;
            *(if is_forced { &mut force_time } else { &mut other_time }) += recorder.now().saturating_sub(started);
        }
    }

    /// For most of the run, force-releases also take the turns of the other faults while a group lacks takeovers.
    fn is_force_release_due(&self, has_turn: bool) -> bool {
        let now = self.recorder.now();
        self.recorder.read(|timeline| {
            let mut groups = timeline.groups.iter().map(|(_, group)| group);
            groups.any(|group| {
                let lacks_takeovers =
                    group.evidence() < TAKEOVERS_MIN && now < self.budget.start + self.budget.duration * 2 / 3;
                (has_turn || lacks_takeovers) && self.budget.fault_for(group, FORCE_RELEASE, now).is_some()
            })
        })
    }

    /// Waits while the watchdog observes what may be a stall.
    pub(super) async fn wait_for_diagnosis(&self) {
        self.recorder.wait_for(|timeline| (!timeline.is_stall_suspected).then_some(())).await;
    }

    /// Injects one fault and heals it.
    async fn inject(&mut self, step: Step) -> Result<(), Failure> {
        self.cluster.ensure_running()?;
        match step.kind {
            FaultKind::Holder(_) => self.strike_holder(step).await,
            FaultKind::DropAcquire => {
                self.drop_response(step, "its acquire of", |timeline| timeline.last_delivered).await
            }
            FaultKind::DropRelease => {
                self.drop_response(step, "its release of", |timeline| timeline.last_released).await
            }
            FaultKind::Node { fault, is_leader } => self.strike_node(fault, is_leader, step).await?,
            FaultKind::LoseQuorum => {
                let count = self.node_count();
                let ids: Vec<_> = (0..count.div_ceil(2)).map(|offset| (step.node - 1 + offset) % count + 1).collect();
                self.begin_in_cluster(step, &ids, format!("{} killed: no quorum", as_subject(&ids)));
                ids.into_iter().for_each(|id| self.cluster.node_mut(id).kill());
                sleep(step.duration).await;
            }
            FaultKind::RestartAll => {
                for id in self.node_ids() {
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
                self.begin(step, Target::Nodes(self.node_ids()), description);
                self.set(|conditions| conditions.copy_delay = delay);
                // The delays of a link's two nodes add up.
                let halves = self.node_ids().into_iter().map(|id| ClusterFault::Delay(id, delay / 2));
                self.cluster.set_faults(&halves.collect()).await?;
                sleep(step.duration).await;
            }
        }
        self.heal().await
    }

    /// Ends the current fault, and waits until the cluster has recovered from it.
    pub(super) async fn heal(&mut self) -> Result<(), Failure> {
        let unready_nodes = self.network.conditions.borrow().unready_nodes.clone();
        self.cluster.set_faults(&Faults::default()).await?;
        if !unready_nodes.is_empty() {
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
            self.cluster.wait_for_leader(self.dialer).await?;
        }
        self.end_fault();
        self.set(Conditions::heal);
        Ok(())
    }

    pub(super) fn end_fault(&self) {
        self.recorder
            .update(|timeline, now| _ = timeline.faults.last_mut().map(|fault| fault.ended.get_or_insert(now)));
    }

    async fn strike_node(&mut self, fault: NodeFault, is_leader: bool, step: Step) -> Result<(), Failure> {
        let leader = self.cluster.wait_for_leader(self.dialer).await?;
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
            NodeFault::Isolate => {
                let isolation = ClusterFault::Isolate { nodes: vec![id], cuts_clients: false };
                self.cluster.set_faults(&Faults::from_iter([isolation])).await?;
            }
        }
        sleep(step.duration).await;
        Ok(())
    }

    /// Breaks the connections of the next copy whose hold `last_token` reports.
    async fn drop_response(&self, step: Step, request: &str, last_token: fn(&Timeline) -> Option<u64>) {
        self.set(|conditions| conditions.copy_delay = RESPONSE_DELAY);
        let started = self.recorder.now();
        // A response that was logged before this point may already have passed.
        sleep(RESPONSE_DELAY).await;
        let before = self.recorder.read(last_token);
        let next = self.recorder.wait_for(|timeline| {
            let hold = timeline.holds.get(&last_token(timeline).filter(|token| Some(*token) != before)?)?;
            hold.copy()
                .filter(|_| hold.group.is_some_and(|id| !timeline.groups.get(id).is_excluded))
                .zip(Some(hold.clone()))
        });
        let Ok((copy, hold)) = timeout(RESPONSE_WAIT, next).await else {
            let description = "the copies' traffic was delayed, but there was no response to drop".to_owned();
            self.begin(Step { kind: FaultKind::Delay, ..step }, Target::Nodes(self.node_ids()), description);
            return self.update_fault(|fault| fault.started = started);
        };
        self.set(|conditions| conditions.break_connections(copy));
        let description = format!("copy {copy} loses the response to {request} {}", hold.label());
        self.begin(step, Target::Holder { copy, token: hold.token }, description);
        self.update_fault(|fault| fault.is_hit = true);
    }

    fn node_count(&self) -> u64 {
        self.cluster.nodes.len() as u64
    }

    fn node_ids(&self) -> Vec<u64> {
        (1..=self.node_count()).collect()
    }

    pub(super) fn set(&self, change: impl FnOnce(&mut Conditions)) {
        self.network.conditions.send_modify(change);
    }

    fn begin_in_cluster(&self, step: Step, nodes: &[u64], description: String) {
        self.set(|conditions| conditions.unready_nodes = nodes.to_vec());
        self.begin(step, Target::Nodes(nodes.to_vec()), description);
    }

    fn begin(&self, step: Step, target: Target, description: String) {
        self.recorder.print_progress(&description);
        self.record(step, target, description);
    }

    pub(super) fn record(&self, Step { kind, .. }: Step, target: Target, description: String) {
        self.recorder.update(|timeline, started| {
            timeline.faults.push(Fault {
                kind,
                target: target.clone(),
                description,
                started,
                ended: None,
                is_hit: false,
            });
            if let Target::Holder { token, .. } = target {
                timeline.mark_as_hit(token);
            }
        });
    }

    pub(super) fn update_fault(&self, change: impl FnOnce(&mut Fault)) {
        self.recorder.update(|timeline, _| _ = timeline.faults.last_mut().map(change));
    }
}

/// Returns "node 1 is", or "nodes 1, 2 and 3 are".
fn as_subject(ids: &[u64]) -> String {
    let mut names: Vec<_> = ids.iter().map(ToString::to_string).collect();
    let last = names.pop().unwrap_or_default();
    if names.is_empty() { format!("node {last} is") } else { format!("nodes {} and {last} are", names.join(", ")) }
}
