//! Which fault a run leaves in place.

use std::fmt;
use std::str::FromStr;

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde::Serialize;

use crate::sim::{InjectedFault, SimFault, SimOptions, TargetRole};

/// The faults that can persist, and their relative probabilities. Those that heartbeats do not reveal are the most
/// frequent.
const CANDIDATES: [(SimFault, TargetRole, u32); 19] = [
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
];

/// Selects the fault that is left in place after recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PersistentFault {
    /// The run skips the scenario.
    None,
    /// The seed determines the fault.
    Any,
    /// This fault, on a node with this role.
    Only(InjectedFault),
}

/// Returns the persistent fault of a run, if it has one.
pub(super) fn choose(options: &SimOptions, random: &mut StdRng) -> Option<InjectedFault> {
    let is_drawn = random.random_ratio(1, 2) && options.only_fault.is_none();
    let &(fault, role, _) = CANDIDATES.choose_weighted(random, |(_, _, weight)| *weight).ok()?;
    match options.persistent_fault.unwrap_or(if is_drawn { PersistentFault::Any } else { PersistentFault::None }) {
        PersistentFault::None => None,
        PersistentFault::Any => (!options.excluded_faults.contains(&fault)).then_some(InjectedFault { fault, role }),
        PersistentFault::Only(forced) => Some(forced),
    }
}

impl FromStr for PersistentFault {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let faults = CANDIDATES.map(|(fault, role, _)| Self::Only(InjectedFault { fault, role }));
        let found = [Self::None, Self::Any].into_iter().chain(faults).find(|choice| choice.to_string() == name);
        let known = || faults.map(|fault| fault.to_string()).join(", ");
        found.ok_or_else(|| format!("unknown persistent fault {name:?}: use one of none, any, {}", known()))
    }
}

impl fmt::Display for PersistentFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::Any => f.write_str("any"),
            Self::Only(InjectedFault { fault, role }) => {
                write!(f, "{fault}:")?;
                role.serialize(f)
            }
        }
    }
}
