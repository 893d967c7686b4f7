//! Which faults a run leaves in place, which followers lag, and what an operator asks.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::Serialize;

use super::{Backlog, Question};
use crate::random::SeededRng;
use crate::{InjectedFault, SimFault, SimOptions, TargetRole};

/// Mixed into the seed so that these choices are independent of each other and of the rest of the run.
const SERVICE_SALT: u64 = 0x7065_7273_6973_7473;
const COMPOUND_SALT: u64 = 0x636f_6d70_6f75_6e64;
const QUESTION_SALT: u64 = 0x7175_6573_7469_6f6e;
const MAJORITY_SALT: u64 = 0x6d61_6a6f_7269_7479;
const STORAGE_SALT: u64 = 0x7374_6f72_6167_6573;
/// The length of a series of faults. Delays that double with each fault show from the fifth.
const SERIES_ROUNDS: RangeInclusive<u64> = 5..=6;

/// The faults that can persist, and their relative probabilities. Those that heartbeats do not reveal are the most
/// frequent.
const CANDIDATES: [(SimFault, TargetRole, u32); 27] = [
    (SimFault::ClosedPorts, TargetRole::Leader, 3),
    (SimFault::ClosedPorts, TargetRole::Follower, 2),
    (SimFault::MtuBlackHole, TargetRole::Leader, 5),
    (SimFault::MtuBlackHole, TargetRole::Follower, 3),
    (SimFault::DiskPause, TargetRole::Leader, 3),
    (SimFault::DiskPause, TargetRole::Follower, 2),
    (SimFault::SlowDisk, TargetRole::Leader, 1),
    (SimFault::SlowDisk, TargetRole::Follower, 1),
    (SimFault::SlowDisk, TargetRole::Cluster, 2),
    (SimFault::Bridge, TargetRole::Leader, 2),
    (SimFault::Bridge, TargetRole::Follower, 2),
    (SimFault::Deaf, TargetRole::Leader, 1),
    (SimFault::Deaf, TargetRole::Follower, 1),
    (SimFault::Mute, TargetRole::Leader, 1),
    (SimFault::Mute, TargetRole::Follower, 1),
    (SimFault::Isolate, TargetRole::Leader, 1),
    (SimFault::Isolate, TargetRole::Follower, 1),
    (SimFault::Delay, TargetRole::Leader, 1),
    (SimFault::Delay, TargetRole::Follower, 1),
    (SimFault::Kill, TargetRole::Leader, 2),
    (SimFault::Kill, TargetRole::Follower, 4),
    (SimFault::PowerCut, TargetRole::Leader, 1),
    (SimFault::PowerCut, TargetRole::Follower, 1),
    (SimFault::FullDisk, TargetRole::Leader, 2),
    (SimFault::FullDisk, TargetRole::Follower, 3),
    (SimFault::VerySlowDisk, TargetRole::Leader, 2),
    (SimFault::VerySlowDisk, TargetRole::Follower, 3),
];

/// Slow disks with spikes under all nodes. This has its own scenario, and combines with no other fault.
const SLOW_STORAGE: PersistentFault =
    PersistentFault::Only(InjectedFault { fault: SimFault::VerySlowDisk, role: TargetRole::Cluster });

/// Selects the fault that is left in place after recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PersistentFault {
    /// No fault is left in place.
    None,
    /// The seed determines the fault.
    Any,
    /// This fault, on a node with this role.
    Only(InjectedFault),
    /// Two faults, the second on a follower. A cluster with fewer than five voters gets only the first.
    Both(InjectedFault, InjectedFault),
}

/// What a scenario checks.
#[derive(Clone, Copy)]
pub(super) enum Check {
    /// The service and the reports of all healthy nodes.
    Service,
    /// That slow disks under all nodes do no more harm than in plain Raft.
    SlowStorage,
    /// Only that a healthy majority grants. The scenario draws its own faults for each round.
    Majority { rounds: u64 },
    /// That a yes is true.
    Answer(Question),
}

/// One scenario with persistent faults.
pub(crate) struct Plan {
    pub(super) faults: Vec<InjectedFault>,
    pub(super) backlog: Backlog,
    pub(super) check: Check,
    /// Whether one node or all nodes are at their memory limit when the question is asked.
    pub(super) lacks_memory: bool,
    /// For the remaining choices.
    pub(super) random: SeededRng,
}

impl Plan {
    /// Returns the scenario that checks the service, which half of the seeds have. A fifth of the others have slow
    /// storage instead.
    pub(crate) fn for_service(options: &SimOptions, voters: usize) -> Option<Self> {
        let mut random = SeededRng::seed_from_u64(options.seed ^ SERVICE_SALT);
        let is_drawn = random.random_ratio(1, 2) && options.only_fault.is_none();
        let is_free = !is_drawn && options.only_fault.is_none() && options.backlog.is_none();
        let is_allowed = is_free && !options.excluded_faults.contains(&SimFault::VerySlowDisk);
        let has_slow_storage = match options.persistent_fault {
            Some(forced) => forced == SLOW_STORAGE,
            None => is_allowed && SeededRng::seed_from_u64(options.seed ^ STORAGE_SALT).random_ratio(1, 5),
        };
        if has_slow_storage && voters >= 3 {
            let (check, backlog) = (Check::SlowStorage, Backlog::None);
            return Some(Self { faults: Vec::new(), backlog, check, lacks_memory: false, random });
        }
        let plan = Self::draw(options, voters, Question::None, is_drawn, random);
        (!plan.faults.is_empty() || options.backlog.is_some_and(|_| plan.has_backlog())).then_some(plan)
    }

    /// Returns the scenario that checks an answer. A fifth of those have no fault.
    pub(crate) fn for_question(options: &SimOptions, voters: usize) -> Option<Self> {
        let mut random = SeededRng::seed_from_u64(options.seed ^ QUESTION_SALT);
        let drawn =
            *[Question::Health, Question::CanStop, Question::CanStopWait, Question::Remove].choose(&mut random)?;
        let question = options.question.or(options.only_fault.is_none().then_some(drawn))?;
        let has_fault = random.random_ratio(4, 5);
        (question != Question::None).then(|| Self::draw(options, voters, question, has_fault, random))
    }

    /// Returns the scenario that checks the healthy majority. In a quarter of the seeds, it has a series of rounds.
    pub(crate) fn for_majority(options: &SimOptions, voters: usize) -> Option<Self> {
        let mut random = SeededRng::seed_from_u64(options.seed ^ MAJORITY_SALT);
        let drawn = if random.random_ratio(1, 4) { random.random_range(SERIES_ROUNDS) } else { 1 };
        let rounds = options.rounds.or(options.only_fault.is_none().then_some(drawn))?;
        let mut lag = SeededRng::seed_from_u64(options.seed ^ MAJORITY_SALT ^ COMPOUND_SALT);
        let (check, backlog) = (Check::Majority { rounds }, draw_backlog(options, voters, 6, &mut lag));
        (rounds > 0 && voters >= 3).then_some(Self { faults: Vec::new(), backlog, check, lacks_memory: false, random })
    }

    pub(crate) fn has_backlog(&self) -> bool {
        self.backlog != Backlog::None
    }

    fn draw(options: &SimOptions, voters: usize, question: Question, has_fault: bool, mut random: SeededRng) -> Self {
        // Fewer than three voters cannot spare a node, but health must still report one that is sick.
        let fits = |injected: InjectedFault| match injected.fault {
            _ if voters >= 3 || injected.role == TargetRole::Cluster => true,
            SimFault::DiskPause | SimFault::FullDisk | SimFault::VerySlowDisk => question == Question::Health,
            _ => false,
        };
        let is_allowed = |injected: InjectedFault| fits(injected) && !options.excluded_faults.contains(&injected.fault);
        let first = draw_fault(&mut random, fits).filter(|first| is_allowed(*first));
        let mut compound = SeededRng::seed_from_u64(random.clone().random::<u64>() ^ COMPOUND_SALT);
        let second = draw_fault(&mut compound, |injected| injected.role == TargetRole::Follower);
        let has_second = compound.random();
        let second = second.filter(|second| has_second && is_allowed(*second));
        let default = if has_fault { PersistentFault::Any } else { PersistentFault::None };
        let (first, second) = match options.persistent_fault.unwrap_or(default) {
            PersistentFault::None | SLOW_STORAGE => (None, None),
            PersistentFault::Any => (first, second),
            PersistentFault::Only(first) => (Some(first), None),
            PersistentFault::Both(first, second) => (Some(first), Some(second)),
        };
        let faults = first.into_iter().chain(second.filter(|_| voters >= 5)).filter(|fault| fits(*fault)).collect();
        // A backlog is expensive, and matters most where several followers can lag at once.
        let one_in = if voters >= 5 { 2 } else { 4 } * if question == Question::None { 1 } else { 3 };
        let backlog = draw_backlog(options, voters, one_in, &mut compound);
        let lacks_memory = question != Question::None && compound.random_ratio(1, 6);
        let check = if question == Question::None { Check::Service } else { Check::Answer(question) };
        Self { faults, backlog, check, lacks_memory, random }
    }
}

fn draw_backlog(options: &SimOptions, voters: usize, one_in: u32, random: &mut SeededRng) -> Backlog {
    let drawn = [Backlog::FewEntries, Backlog::Log, Backlog::Snapshot][random.random_range(0..3)];
    let is_drawn = random.random_ratio(1, one_in) && options.only_fault.is_none();
    options.backlog.or(is_drawn.then_some(drawn)).filter(|_| voters >= 3).unwrap_or(Backlog::None)
}

fn draw_fault(random: &mut SeededRng, include: impl Fn(InjectedFault) -> bool) -> Option<InjectedFault> {
    let candidates = CANDIDATES.map(|(fault, role, weight)| (InjectedFault { fault, role }, weight));
    let drawn = candidates.choose_weighted(random, |(injected, weight)| if include(*injected) { *weight } else { 0 });
    drawn.ok().map(|(injected, _)| *injected)
}

impl FromStr for PersistentFault {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        if let Some((first, second)) = name.split_once(',') {
            return match (first.parse()?, second.parse()?) {
                (Self::Only(first), Self::Only(second))
                    if second.role == TargetRole::Follower && Self::Only(first) != SLOW_STORAGE =>
                {
                    Ok(Self::Both(first, second))
                }
                _ => Err(format!("{name:?} is not a fault followed by a fault on a follower")),
            };
        }
        let faults = CANDIDATES.map(|(fault, role, _)| Self::Only(InjectedFault { fault, role }));
        let known = || [Self::None, Self::Any, SLOW_STORAGE].into_iter().chain(faults);
        known().find(|choice| choice.to_string() == name).ok_or_else(|| {
            let names: Vec<_> = known().map(|choice| choice.to_string()).collect();
            format!("unknown persistent fault {name:?}: use one of {}", names.join(", "))
        })
    }
}

impl fmt::Display for PersistentFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::Any => f.write_str("any"),
            Self::Both(first, second) => write!(f, "{},{}", Self::Only(*first), Self::Only(*second)),
            Self::Only(InjectedFault { fault, role }) => {
                write!(f, "{fault}:")?;
                role.serialize(f)
            }
        }
    }
}
