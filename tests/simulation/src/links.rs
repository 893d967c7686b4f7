//! The state of each link between two hosts, derived from the active faults.

use std::collections::BTreeMap;

use turmoil::Sim;

use super::faults::SimFault;
use super::host::{client_name, node_name};
use super::run::SimRun;
use super::stream;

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

impl SimRun<'_> {
    /// Derives the state of each link from the active faults. The most severe fault on a link wins.
    pub(super) fn apply_link_faults(&mut self) {
        let mut desired: BTreeMap<HostPair, LinkFault> = BTreeMap::new();
        let nodes = self.member_nodes();
        let api_hosts = &self.env.api_hosts;
        let mut clients: Vec<String> = self.env.clients.keys().map(|number| client_name(*number)).collect();
        clients.extend(api_hosts.iter().map(|host| (*host).to_owned()));
        let mut add_fault = |a: &str, b: &str, link: LinkFault| {
            let (pair, link) = normalize_pair(a, b, link);
            let existing = desired.entry(pair).or_insert(link);
            *existing = match (*existing, link) {
                (LinkFault::DropForward, LinkFault::DropBackward)
                | (LinkFault::DropBackward, LinkFault::DropForward) => LinkFault::Partitioned,
                (existing, link) => existing.max(link),
            };
        };
        for active in &self.active_faults {
            let node = node_name(active.node);
            let others: Vec<String> = nodes.iter().copied().filter(|id| *id != active.node).map(node_name).collect();
            match active.fault {
                // Partition the node so that its peers receive no connection reset.
                SimFault::PowerCut => {
                    others.iter().chain(&clients).for_each(|other| add_fault(&node, other, LinkFault::Partitioned))
                }
                SimFault::PowerCutAll => {
                    for (at, id) in nodes.iter().enumerate() {
                        for other in nodes[at + 1..].iter().copied().map(node_name).chain(clients.iter().cloned()) {
                            add_fault(&node_name(*id), &other, LinkFault::Partitioned);
                        }
                    }
                }
                SimFault::Isolate => others.iter().for_each(|other| add_fault(&node, other, LinkFault::Partitioned)),
                SimFault::Delay => {
                    // In half of the cases, delay client traffic too, as if the process were paused.
                    let clients = clients.iter().filter(|_| active.is_severe);
                    others.iter().chain(clients).for_each(|other| add_fault(&node, other, LinkFault::Delayed));
                }
                SimFault::Deaf => others.iter().for_each(|other| add_fault(other, &node, LinkFault::DropForward)),
                SimFault::Mute => others.iter().for_each(|other| add_fault(&node, other, LinkFault::DropForward)),
                SimFault::Bridge => {
                    if let [a, b, ..] = &others[..] {
                        add_fault(a, b, if active.is_severe { LinkFault::Partitioned } else { LinkFault::Delayed });
                    }
                }
                SimFault::LinkCut => {
                    // No client is affected, so its number selects the peer and the direction.
                    let (peer, is_outbound) =
                        (&others[active.client as usize / 2 % others.len()], active.client.is_multiple_of(2));
                    let one_way = if is_outbound { LinkFault::DropForward } else { LinkFault::DropBackward };
                    add_fault(&node, peer, if active.is_severe { LinkFault::Partitioned } else { one_way });
                }
                SimFault::ClientCut => {
                    let client = client_name(active.client);
                    for id in nodes.iter().filter(|id| active.is_severe || **id == active.node) {
                        add_fault(&client, &node_name(*id), LinkFault::Delayed);
                        if let Some(host) = api_hosts.iter().cycle().nth(active.client as usize) {
                            add_fault(host, &node_name(*id), LinkFault::Delayed);
                        }
                    }
                }
                _ => {}
            }
        }
        self.env.set_link_faults(desired);
        let stream_faults = self.active_faults.iter().filter_map(|active| Some((active.node, active.stream_fault?)));
        stream::set_faults(stream_faults.map(|(id, fault)| (self.env.sim.lookup(node_name(id)), fault)).collect());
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
