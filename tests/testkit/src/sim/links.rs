//! The state of each link between two hosts, derived from the active faults.

use std::collections::BTreeMap;

use turmoil::Sim;

/// How a faulty link treats messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LinkFault {
    /// Messages are delivered once the link is repaired.
    Delayed,
    /// Messages from the first host to the second are dropped.
    DropForward,
    /// Messages from the second host to the first are dropped.
    DropBackward,
    /// Messages are dropped in both directions.
    Partitioned,
}

/// Two host names in sorted order.
pub(super) type HostPair = (String, String);

/// All links that currently have a fault.
#[derive(Debug, Default)]
pub(super) struct LinkFaults(BTreeMap<HostPair, LinkFault>);

/// Sorts the two hosts, and reverses the direction of the fault if they were swapped.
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
    /// Applies the `desired` faults and repairs all other links.
    pub(super) fn apply(&mut self, sim: &Sim<'_>, desired: BTreeMap<HostPair, LinkFault>) {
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
