//! The state of every link between two hosts, from the faults that are in force.

use std::collections::BTreeMap;

use turmoil::Sim;

/// What becomes of messages between two hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LinkFault {
    /// They arrive once the link is whole again.
    Delayed,
    /// Those from the first host to the second one are lost.
    DropForward,
    /// Those from the second host to the first one are lost.
    DropBackward,
    /// They are lost.
    Partitioned,
}

/// Names of two hosts, in order.
pub(super) type HostPair = (String, String);

/// All links that are not whole.
#[derive(Debug, Default)]
pub(super) struct LinkFaults(BTreeMap<HostPair, LinkFault>);

/// The pair in order, and the state as that order sees it.
pub(super) fn normalize_pair(a: &str, b: &str, link: LinkFault) -> (HostPair, LinkFault) {
    if a <= b {
        return ((a.to_owned(), b.to_owned()), link);
    }
    let link = match link {
        LinkFault::DropForward => LinkFault::DropBackward,
        LinkFault::DropBackward => LinkFault::DropForward,
        other => other,
    };
    ((b.to_owned(), a.to_owned()), link)
}

impl LinkFaults {
    /// Makes the links what `wanted` says; those that it does not name are whole.
    pub(super) fn set(&mut self, sim: &Sim<'_>, desired: BTreeMap<HostPair, LinkFault>) {
        for (pair, link) in &self.0 {
            if desired.get(pair) != Some(link) {
                repair_link(sim, pair, *link);
            }
        }
        for (pair, link) in &desired {
            if self.0.get(pair) != Some(link) {
                break_link(sim, pair, *link);
            }
        }
        self.0 = desired;
    }
}

fn repair_link(sim: &Sim<'_>, (a, b): &HostPair, link: LinkFault) {
    match link {
        LinkFault::Delayed => sim.release(a.as_str(), b.as_str()),
        LinkFault::DropForward => sim.repair_oneway(a.as_str(), b.as_str()),
        LinkFault::DropBackward => sim.repair_oneway(b.as_str(), a.as_str()),
        LinkFault::Partitioned => sim.repair(a.as_str(), b.as_str()),
    }
}

fn break_link(sim: &Sim<'_>, (a, b): &HostPair, link: LinkFault) {
    match link {
        LinkFault::Delayed => sim.hold(a.as_str(), b.as_str()),
        LinkFault::DropForward => sim.partition_oneway(a.as_str(), b.as_str()),
        LinkFault::DropBackward => sim.partition_oneway(b.as_str(), a.as_str()),
        LinkFault::Partitioned => sim.partition(a.as_str(), b.as_str()),
    }
}
