//! Injects, monitors and heals faults.

mod clocks;
mod disks;
mod links;
mod process;
mod restarts;
mod wipe;

use std::fmt;
use std::time::Duration;

use anyhow::Result;
use leasehold_local_cluster::LocalNode;
use leasehold_testkit::clock::Moment;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::net::TcpStream;

use super::cpu_contention::AdaptiveDeadline;
use super::fault::{FaultScope, NemesisFault, VictimRole};
use super::net::Host;
use super::plan::FaultStep;
use super::testbed::Testbed;
use restarts::RollingRestart;
use wipe::WipedNode;

/// The process or processes that a fault is injected into.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Victim {
    /// A node, by id.
    Node(u64),
    /// A client process, by number.
    Client(u32),
    AllNodes,
}

impl Victim {
    /// Returns the victim's host, or `None` for `AllNodes`.
    #[must_use]
    pub fn host(self) -> Option<Host> {
        match self {
            Self::Node(id) => Some(Host::Node(id)),
            Self::Client(number) => Some(Host::Client(number)),
            Self::AllNodes => None,
        }
    }
}

impl fmt::Display for Victim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host() {
            Some(host) => host.fmt(f),
            None => f.write_str("all nodes"),
        }
    }
}

/// Fault-specific state of an ongoing fault.
#[derive(Debug)]
enum FaultState {
    Stateless,
    /// The node is recovering and will be killed again.
    Recovering {
        next_kill_at: Moment,
        kills_left: u32,
    },
    Wiped(WipedNode),
    RollingRestart(RollingRestart),
    /// The fault acts periodically. Holds the number of ticks so far.
    Periodic(u64),
    /// Idle connections that are kept open.
    ConnectionFlood {
        _connections: Vec<TcpStream>,
    },
    /// The limit on open files is lowered. Holds the original limit.
    FileLimit(String),
}

/// A fault that has been injected but not yet healed.
#[derive(Debug)]
pub struct OngoingFault {
    pub step: FaultStep,
    pub victim: Victim,
    /// Start and end time of the injection.
    pub injection_window: (Moment, Moment),
    /// Details for the report.
    pub notes: Vec<String>,
    /// Violations observed during this fault.
    pub violations: Vec<String>,
    state: FaultState,
    deadline: AdaptiveDeadline,
}

impl OngoingFault {
    pub async fn inject(testbed: &mut Testbed, step: &FaultStep, victim: Victim) -> Result<Self> {
        let from = Moment::now();
        let timeout = Duration::from_millis(step.duration_ms + RECOVERY_TIMEOUT_MS);
        let mut active = Self {
            step: step.clone(),
            victim,
            injection_window: (from, from),
            notes: Vec::new(),
            violations: Vec::new(),
            state: FaultState::Stateless,
            deadline: testbed.contention_monitor.deadline(timeout),
        };
        let mut random = StdRng::seed_from_u64(step.seed);
        active.apply(testbed, &mut random).await?;
        active.injection_window.1 = Moment::now();
        Ok(active)
    }

    async fn apply(&mut self, testbed: &mut Testbed, random: &mut StdRng) -> Result<()> {
        match (self.step.fault.scope(), self.victim) {
            (FaultScope::Network, victim) => match victim.host() {
                Some(host) => links::inject(testbed, self.step.fault, host, random, &mut self.notes),
                None => Ok(()),
            },
            (FaultScope::Clocks, Victim::Node(id)) => {
                if self.step.fault == NemesisFault::WallStrobe {
                    self.state = FaultState::Periodic(0);
                }
                clocks::inject(testbed, self.step.fault, id, random, &mut self.notes)
            }
            (_, victim) => self.apply_process_fault(testbed, victim, random).await,
        }
    }

    async fn apply_process_fault(&mut self, testbed: &mut Testbed, victim: Victim, random: &mut StdRng) -> Result<()> {
        self.state = match (self.step.fault, victim) {
            (NemesisFault::Kill, Victim::AllNodes) => {
                testbed.nodes.iter_mut().for_each(LocalNode::kill);
                FaultState::Stateless
            }
            (NemesisFault::PowerCut, victim) => disks::cut_power(testbed, victim)?,
            (NemesisFault::DiskPause, victim) => {
                disks::pause_disks(testbed, victim, &mut self.notes).await;
                FaultState::Stateless
            }
            (NemesisFault::RollingRestart | NemesisFault::LevelRaise, _) => {
                FaultState::RollingRestart(RollingRestart::default())
            }
            (NemesisFault::Wiped, Victim::Node(id)) => FaultState::Wiped(WipedNode::wipe_and_restart(testbed, id)?),
            (fault, Victim::Node(id)) => process::inject_node_fault(testbed, fault, id, random).await?,
            (fault, Victim::Client(number)) => process::inject_client_fault(testbed, fault, number)?,
            (_, Victim::AllNodes) => FaultState::Stateless,
        };
        Ok(())
    }

    /// Advances the fault. Called repeatedly until the fault is healed.
    pub async fn tick(&mut self, testbed: &mut Testbed) -> Result<()> {
        match &mut self.state {
            FaultState::Stateless | FaultState::ConnectionFlood { .. } | FaultState::FileLimit(_) => Ok(()),
            FaultState::Recovering { next_kill_at, kills_left } => {
                if let (Victim::Node(id), true) = (self.victim, *kills_left > 0 && Moment::now() >= *next_kill_at) {
                    *kills_left -= 1;
                    testbed.node(id).kill();
                    testbed.start_node(id)?;
                }
                Ok(())
            }
            FaultState::Wiped(wiped) => {
                wiped.tick(testbed).await;
                Ok(())
            }
            FaultState::RollingRestart(rolling) => {
                rolling.tick(testbed, self.step.fault == NemesisFault::LevelRaise).await
            }
            FaultState::Periodic(ticks) => {
                *ticks += 1;
                let (fault, ticks) = (self.step.fault, *ticks);
                match (fault, self.victim) {
                    (NemesisFault::WallStrobe, Victim::Node(id)) => clocks::strobe_wall_clock(testbed, id, ticks),
                    (_, victim) => process::starve_cpu(testbed, victim, ticks),
                }
            }
        }
    }

    /// Returns whether the planned duration has elapsed. A wipe or rolling restart must also have completed or timed
    /// out.
    #[must_use]
    pub fn is_ready_to_heal(&self) -> bool {
        let elapsed_ms = self.injection_window.0.elapsed().as_millis();
        let duration_elapsed = elapsed_ms >= u128::from(self.step.duration_ms);
        match &self.state {
            FaultState::Wiped(wiped) => (duration_elapsed && wiped.has_joined()) || self.deadline.has_expired(),
            FaultState::RollingRestart(rolling) => {
                (duration_elapsed && rolling.is_done()) || self.deadline.has_expired()
            }
            _ => duration_elapsed,
        }
    }

    /// Reverts the fault.
    pub async fn heal(&mut self, testbed: &mut Testbed) -> Result<()> {
        let state = std::mem::replace(&mut self.state, FaultState::Stateless);
        match (state, self.victim) {
            (FaultState::Wiped(wiped), _) => wiped.heal(testbed, &mut self.notes, &mut self.violations).await?,
            (FaultState::RollingRestart(rolling), _) => {
                let raise_level = self.step.fault == NemesisFault::LevelRaise;
                rolling.heal(testbed, raise_level, &mut self.notes, &mut self.violations).await?;
            }
            (FaultState::FileLimit(original_limit), Victim::Node(id)) => {
                process::restore_file_limit(testbed, id, &original_limit)?
            }
            _ => {}
        }
        if self.step.fault == NemesisFault::PowerCut {
            disks::restore_power(testbed, self.victim)?;
        }
        if self.step.fault == NemesisFault::DiskPause {
            disks::resume_disks(testbed, self.victim).await;
        }
        match (self.step.fault.scope(), self.victim) {
            (FaultScope::Network, _) => testbed.network.heal(),
            // Do not restart the process: an overlapping fault, such as a power cut, may have stopped it on purpose.
            (FaultScope::Ports, _) => Ok(()),
            (FaultScope::Clocks, Victim::Node(id)) => testbed.set_clock(id, 0, 0),
            (_, Victim::Node(id)) => process::ensure_node_running(testbed, id, &mut self.notes),
            (_, Victim::Client(number)) => process::ensure_client_running(testbed, number),
            (_, Victim::AllNodes) => {
                testbed.node_ids().try_for_each(|id| process::ensure_node_running(testbed, id, &mut self.notes))
            }
        }
    }
}

/// How long a fault may exceed its planned duration while its victim rejoins or restarts.
const RECOVERY_TIMEOUT_MS: u64 = 15_000;

/// Chooses a victim for `step`. Returns `None` if none is currently available.
pub fn choose_victim(testbed: &Testbed, step: &FaultStep, active_faults: &[OngoingFault]) -> Option<Victim> {
    let scope = step.fault.scope();
    let has_conflict = active_faults.iter().any(|active| {
        let other = active.step.fault.scope();
        // Healing resets the whole network or clock state, so only one fault of each of these scopes may be active.
        other == FaultScope::Cluster
            || scope == FaultScope::Cluster
            || (scope == other && matches!(scope, FaultScope::Network | FaultScope::Clocks))
    });
    // Wiping two of three nodes would lose acknowledged entries.
    if has_conflict || (step.fault == NemesisFault::Wiped && !testbed.rejoining_nodes.is_empty()) {
        return None;
    }
    let process_faults = || active_faults.iter().filter(|active| active.step.fault.scope() == FaultScope::Process);
    let is_occupied = |victim| process_faults().any(|active| victims_overlap(active.victim, victim));
    let is_available = |victim: &Victim| scope != FaultScope::Process || !is_occupied(*victim);
    let leader = testbed.leader_monitor.leader();
    match step.role {
        VictimRole::All => Some(Victim::AllNodes).filter(is_available),
        VictimRole::Leader => leader.map(Victim::Node).filter(is_available),
        VictimRole::Follower => {
            let leader = leader?;
            let followers = testbed.nodes.iter().filter(|node| node.id != leader && node.pid().is_some());
            pick_random(followers.map(|node| Victim::Node(node.id)).filter(is_available).collect(), step.seed)
        }
        VictimRole::Client => {
            let clients = testbed.clients.iter().map(|client| Victim::Client(client.number()));
            pick_random(clients.filter(is_available).collect(), step.seed)
        }
    }
}

fn victims_overlap(one: Victim, other: Victim) -> bool {
    let covers = |a, b| a == Victim::AllNodes && !matches!(b, Victim::Client(_));
    one == other || covers(one, other) || covers(other, one)
}

fn pick_random(victims: Vec<Victim>, seed: u64) -> Option<Victim> {
    let mut random = StdRng::seed_from_u64(seed);
    (!victims.is_empty()).then(|| victims[random.random_range(0..victims.len())])
}
