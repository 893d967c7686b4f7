//! Injects faults, watches over them, and heals them.

mod clocks;
mod emptied;
mod files;
mod links;
mod process;
mod restarts;

use std::fmt;
use std::time::Duration;

use anyhow::Result;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::net::TcpStream;

use super::fault::{Fault, Occupies, Role};
use super::machine::Patience;
use super::net::Host;
use super::plan::Step;
use super::testbed::Testbed;
use crate::clock::Moment;
use emptied::Emptied;
use restarts::Rolling;

/// Whom a fault is brought on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Victim {
    /// A node, by id.
    Node(u64),
    /// A client process, by number.
    Client(u32),
    /// All nodes.
    AllNodes,
}

impl Victim {
    /// Its host, if it is one.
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

/// What a fault that is on its way keeps in mind.
#[derive(Debug)]
enum State {
    Plain,
    /// Killed again at this moment, so many times more.
    Recovering {
        again: Moment,
        times: u32,
    },
    Emptied(Emptied),
    Rolling(Rolling),
    /// So many ticks so far.
    Strobe(u64),
    /// Held open, nothing more.
    Flood {
        _idle: Vec<TcpStream>,
    },
    /// How many files it could open before.
    Descriptors(String),
}

/// A fault that was brought and is not healed yet.
#[derive(Debug)]
pub struct Active {
    /// What was planned.
    pub step: Step,
    /// Whom it hit.
    pub victim: Victim,
    /// When its injection began, and when it was done.
    pub injected: (Moment, Moment),
    /// What became of it, in words.
    pub notes: Vec<String>,
    /// What must not have happened.
    pub violations: Vec<String>,
    state: State,
    patience: Patience,
}

impl Active {
    /// Injects it now.
    pub async fn inject(testbed: &mut Testbed, step: &Step, victim: Victim) -> Result<Self> {
        let from = Moment::now();
        let mut active = Self {
            step: step.clone(),
            victim,
            injected: (from, from),
            notes: Vec::new(),
            violations: Vec::new(),
            state: State::Plain,
            patience: testbed.machine.patience(Duration::from_millis(step.lasts_ms + EXTENSION_MS)),
        };
        let mut random = StdRng::seed_from_u64(step.draw);
        active.begin(testbed, &mut random).await?;
        active.injected.1 = Moment::now();
        Ok(active)
    }

    async fn begin(&mut self, testbed: &mut Testbed, random: &mut StdRng) -> Result<()> {
        match (self.step.fault.occupies(), self.victim) {
            (Occupies::Links, victim) => match victim.host() {
                Some(host) => links::inject(testbed, self.step.fault, host, random, &mut self.notes),
                None => Ok(()),
            },
            (Occupies::Clocks, Victim::Node(id)) => {
                clocks::inject(testbed, self.step.fault, id, random, &mut self.notes)
            }
            (_, victim) => self.begin_process(testbed, victim, random).await,
        }
    }

    async fn begin_process(&mut self, testbed: &mut Testbed, victim: Victim, random: &mut StdRng) -> Result<()> {
        self.state = match (self.step.fault, victim) {
            (Fault::Kill, Victim::AllNodes) => {
                for node in &mut testbed.nodes {
                    node.kill()?;
                }
                State::Plain
            }
            (Fault::PowerCut, victim) => files::cut_power(testbed, victim)?,
            (Fault::DiskPause, victim) => {
                files::pause_disks(testbed, victim, &mut self.notes).await;
                State::Plain
            }
            (Fault::RollingRestart | Fault::LevelRaise, _) => State::Rolling(Rolling::default()),
            (Fault::Wiped, Victim::Node(id)) => State::Emptied(Emptied::begin(testbed, id)?),
            (fault, Victim::Node(id)) => process::inject_node(testbed, fault, id, random).await?,
            (fault, Victim::Client(number)) => process::inject_client(testbed, fault, number)?,
            (_, Victim::AllNodes) => State::Plain,
        };
        Ok(())
    }

    /// Looks after it: called again and again while it lasts.
    pub async fn tick(&mut self, testbed: &mut Testbed) -> Result<()> {
        match &mut self.state {
            State::Plain | State::Flood { .. } | State::Descriptors(_) => Ok(()),
            State::Recovering { again, times } => {
                if let (Victim::Node(id), true) = (self.victim, *times > 0 && Moment::now() >= *again) {
                    *times -= 1;
                    testbed.node(id).kill()?;
                    testbed.start_node(id)?;
                }
                Ok(())
            }
            State::Emptied(emptied) => {
                emptied.tick(testbed).await;
                Ok(())
            }
            State::Rolling(rolling) => rolling.tick(testbed, self.step.fault == Fault::LevelRaise).await,
            State::Strobe(ticks) => {
                *ticks += 1;
                let (fault, ticks) = (self.step.fault, *ticks);
                match (fault, self.victim) {
                    (Fault::WallStrobe, Victim::Node(id)) => clocks::strobe(testbed, id, ticks),
                    (_, victim) => process::starve(testbed, victim, ticks),
                }
            }
        }
    }

    /// Whether its time has come to be healed. What nodes must do first, they have at most so long to do.
    #[must_use]
    pub fn is_over(&self) -> bool {
        let elapsed_ms = self.injected.0.elapsed().as_millis();
        let lasted = elapsed_ms >= u128::from(self.step.lasts_ms);
        match &self.state {
            State::Emptied(emptied) => (lasted && emptied.has_joined()) || self.patience.is_over(),
            State::Rolling(rolling) => (lasted && rolling.is_done()) || self.patience.is_over(),
            _ => lasted,
        }
    }

    /// Takes it back.
    pub async fn heal(&mut self, testbed: &mut Testbed) -> Result<()> {
        let state = std::mem::replace(&mut self.state, State::Plain);
        match (state, self.victim) {
            (State::Emptied(emptied), _) => emptied.heal(testbed, &mut self.notes, &mut self.violations).await?,
            (State::Rolling(rolling), _) => {
                rolling
                    .heal(testbed, self.step.fault == Fault::LevelRaise, &mut self.notes, &mut self.violations)
                    .await?;
            }
            (State::Descriptors(before), Victim::Node(id)) => process::give_descriptors(testbed, id, &before)?,
            _ => {}
        }
        if self.step.fault == Fault::PowerCut {
            files::restore_power(testbed, self.victim)?;
        }
        if self.step.fault == Fault::DiskPause {
            files::resume_disks(testbed, self.victim).await;
        }
        match (self.step.fault.occupies(), self.victim) {
            (Occupies::Links, _) => testbed.network.heal(),
            // Another fault may have the process, and may have cut its power.
            (Occupies::Ports, _) => Ok(()),
            (Occupies::Clocks, Victim::Node(id)) => testbed.set_clock(id, 0, 0),
            (_, Victim::Node(id)) => process::revive_node(testbed, id, &mut self.notes),
            (_, Victim::Client(number)) => process::revive_client(testbed, number),
            (_, Victim::AllNodes) => {
                for id in 1..=testbed.nodes.len() as u64 {
                    process::revive_node(testbed, id, &mut self.notes)?;
                }
                Ok(())
            }
        }
    }
}

/// How much longer than planned a fault lasts whose victim has something to do first.
const EXTENSION_MS: u64 = 15_000;

/// Whom a step hits now; None when there is nobody for it at the moment.
pub fn choose(testbed: &Testbed, step: &Step, actives: &[Active]) -> Option<Victim> {
    let occupies = step.fault.occupies();
    let clash = actives.iter().any(|active| {
        let other = active.step.fault.occupies();
        // Ways and clocks are healed all at once, so one fault at a time has them.
        other == Occupies::Everything
            || occupies == Occupies::Everything
            || (occupies == other && matches!(occupies, Occupies::Links | Occupies::Clocks))
    });
    // With two nodes of three emptied, what was acknowledged is gone.
    if clash || (step.fault == Fault::Wiped && !testbed.joining.is_empty()) {
        return None;
    }
    let taken = |victim: Victim| {
        actives.iter().any(|active| active.step.fault.occupies() == Occupies::Process && meets(active.victim, victim))
    };
    let free = |victim: Victim| occupies != Occupies::Process || !taken(victim);
    let leader = testbed.leadership.leader();
    match step.role {
        Role::All => Some(Victim::AllNodes).filter(|victim| free(*victim)),
        Role::Leader => leader.map(Victim::Node).filter(|victim| free(*victim)),
        Role::Follower => {
            let leader = leader?;
            let followers = testbed.nodes.iter().filter(|node| node.place.id != leader && node.runs());
            pick(followers.map(|node| Victim::Node(node.place.id)).filter(|victim| free(*victim)).collect(), step.draw)
        }
        Role::Client => {
            let clients = testbed.clients.iter().map(|client| Victim::Client(client.number()));
            pick(clients.filter(|victim| free(*victim)).collect(), step.draw)
        }
    }
}

fn meets(one: Victim, other: Victim) -> bool {
    let all = |a, b| a == Victim::AllNodes && !matches!(b, Victim::Client(_));
    one == other || all(one, other) || all(other, one)
}

fn pick(victims: Vec<Victim>, draw: u64) -> Option<Victim> {
    let mut random = StdRng::seed_from_u64(draw);
    (!victims.is_empty()).then(|| victims[random.random_range(0..victims.len())])
}
