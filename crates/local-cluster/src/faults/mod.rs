//! The faults of a cluster's network, disks and clocks.
//!
//! Each node enforces its own faults, so there is no further process that could fail, and a killed node refuses
//! connections as it does in production. The launcher derives a file for each node from [`Faults`] ([`node_faults`]).
//! The node follows that file and acknowledges it ([`follower`]).

pub(crate) mod follower;
mod links;
pub(crate) mod node_faults;
pub(crate) mod relay;

use std::fmt;
use std::time::Duration;

use leasehold_command_io::output::format_duration;
use serde::{Deserialize, Serialize};

/// A fault that lasts until it is removed. Nodes are given by their ids.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Fault {
    /// These nodes reach only each other.
    Isolate {
        nodes: Vec<u64>,
        cuts_clients: bool,
    },
    /// `from` cannot reach `to`. Like a firewall's rule, a one-way cut stops the connections that `from` opens. Those
    /// that `to` opens still carry its requests, and the responses to them.
    Cut {
        from: u64,
        to: u64,
        is_one_way: bool,
    },
    /// The links of this node to other nodes are delayed in each direction.
    Delay(u64, Duration),
    /// The links of this node to other nodes stall and reset at random.
    Flaky(u64),
    Disk(u64, DiskFault),
    /// The wall clock of this node is ahead by this many seconds.
    Clock(u64, i64),
}

/// What happens to each sync of a node's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskFault {
    Slow(Duration),
    Hang,
    Full,
}

/// The active faults of a cluster, in the order of their injection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Faults(Vec<Fault>);

impl Faults {
    /// Adds a fault in place of an earlier one of its kind on the same nodes. An amount of zero only removes that one.
    pub fn set(&mut self, fault: Fault) {
        self.0.retain(|earlier| !fault.replaces(earlier));
        let is_zero = matches!(
            fault,
            Fault::Delay(_, Duration::ZERO) | Fault::Disk(_, DiskFault::Slow(Duration::ZERO)) | Fault::Clock(_, 0)
        );
        if !is_zero {
            self.0.push(fault);
        }
    }

    pub(crate) fn list(&self) -> &[Fault] {
        &self.0
    }

    pub(crate) fn is_cut(&self, source: u64, target: u64) -> bool {
        self.0.iter().any(|fault| match fault {
            Fault::Isolate { nodes, .. } => nodes.contains(&source) != nodes.contains(&target),
            Fault::Cut { from, to, is_one_way } => {
                (*from, *to) == (source, target) || (!is_one_way && (*to, *from) == (source, target))
            }
            _ => false,
        })
    }

    pub(crate) fn are_clients_cut(&self, node: u64) -> bool {
        self.0
            .iter()
            .any(|fault| matches!(fault, Fault::Isolate { nodes, cuts_clients: true } if nodes.contains(&node)))
    }

    pub(crate) fn is_flaky(&self, node: u64) -> bool {
        self.0.contains(&Fault::Flaky(node))
    }

    pub(crate) fn delay(&self, node: u64) -> Duration {
        let delay = self.0.iter().find_map(|fault| match fault {
            Fault::Delay(id, delay) if *id == node => Some(*delay),
            _ => None,
        });
        delay.unwrap_or_default()
    }

    pub(crate) fn disk(&self, node: u64) -> Option<DiskFault> {
        self.0.iter().find_map(|fault| match fault {
            Fault::Disk(id, disk) if *id == node => Some(*disk),
            _ => None,
        })
    }

    pub(crate) fn clock_offset_s(&self, node: u64) -> i64 {
        let offset = self.0.iter().find_map(|fault| match fault {
            Fault::Clock(id, offset_s) if *id == node => Some(*offset_s),
            _ => None,
        });
        offset.unwrap_or_default()
    }

    /// Parses the result of [`Self::to_lines`]. The error is the malformed line.
    pub(crate) fn from_lines(text: &str) -> Result<Self, &str> {
        text.lines().map(|line| serde_json::from_str::<Fault>(line).map_err(|_| line)).collect()
    }

    /// Returns one line of JSON for each fault.
    pub(crate) fn to_lines(&self) -> serde_json::Result<String> {
        self.0.iter().map(|fault| serde_json::to_string(fault).map(|line| line + "\n")).collect()
    }
}

impl FromIterator<Fault> for Faults {
    fn from_iter<I: IntoIterator<Item = Fault>>(faults: I) -> Self {
        let mut all = Self::default();
        faults.into_iter().for_each(|fault| all.set(fault));
        all
    }
}

impl Fault {
    pub(crate) fn nodes(&self) -> Vec<u64> {
        match self {
            Self::Isolate { nodes, .. } => nodes.clone(),
            Self::Cut { from, to, .. } => vec![*from, *to],
            Self::Delay(node, _) | Self::Flaky(node) | Self::Disk(node, _) | Self::Clock(node, _) => vec![*node],
        }
    }

    fn replaces(&self, earlier: &Self) -> bool {
        match (self, earlier) {
            // Isolating a node once more must not let its clients back in.
            (Self::Isolate { nodes, cuts_clients }, Self::Isolate { nodes: others, cuts_clients: has_cut_clients }) => {
                nodes == others && (*cuts_clients || !has_cut_clients)
            }
            (Self::Delay(node, _), Self::Delay(other, _))
            | (Self::Disk(node, _), Self::Disk(other, _))
            | (Self::Clock(node, _), Self::Clock(other, _)) => node == other,
            _ => self == earlier,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Isolate { nodes, cuts_clients } => {
                let (noun, verb) = if nodes.len() == 1 { ("node", "is") } else { ("nodes", "are") };
                let clients = if *cuts_clients { " and from clients" } else { "" };
                write!(f, "{noun} {} {verb} cut off from the others{clients}", join_ids(nodes))
            }
            Self::Cut { from, to, is_one_way: false } => write!(f, "the link between nodes {from} and {to} is cut"),
            Self::Cut { from, to, is_one_way: true } => write!(f, "the link from node {from} to node {to} is cut"),
            Self::Delay(node, delay) => {
                write!(f, "the links of node {node} are delayed by {}", format_duration(*delay))
            }
            Self::Flaky(node) => write!(f, "the links of node {node} stall and reset at random"),
            Self::Disk(node, DiskFault::Slow(delay)) => {
                write!(f, "the disk of node {node} takes {} longer for each sync", format_duration(*delay))
            }
            Self::Disk(node, DiskFault::Hang) => write!(f, "the disk of node {node} hangs"),
            Self::Disk(node, DiskFault::Full) => write!(f, "the disk of node {node} is full, which stops the node"),
            Self::Clock(node, offset_s) => {
                let offset = format_duration(Duration::from_secs(offset_s.unsigned_abs()));
                write!(f, "the clock of node {node} is {offset} {}", if *offset_s < 0 { "behind" } else { "ahead" })
            }
        }
    }
}

pub(crate) fn join_ids(nodes: &[u64]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_form_keeps_every_fault() {
        let faults = Faults::from_iter([
            Fault::Isolate { nodes: vec![1, 2], cuts_clients: false },
            Fault::Cut { from: 1, to: 3, is_one_way: false },
            Fault::Delay(2, Duration::from_millis(250)),
            Fault::Clock(3, -1800),
            Fault::Isolate { nodes: vec![3], cuts_clients: true },
            Fault::Cut { from: 2, to: 1, is_one_way: true },
            Fault::Flaky(1),
            Fault::Disk(1, DiskFault::Slow(Duration::from_millis(500))),
            Fault::Disk(2, DiskFault::Hang),
            Fault::Disk(3, DiskFault::Full),
        ]);
        let text = faults.to_lines().unwrap();
        assert_eq!(Faults::from_lines(&text), Ok(faults));
        assert_eq!(Faults::from_lines(""), Ok(Faults::default()));
        assert_eq!(Faults::from_lines("{\"flaky\":1}\nisolate 1\n"), Err("isolate 1"));
    }

    #[test]
    fn later_fault_never_ends_a_cut() {
        let faults = Faults::from_iter([
            Fault::Isolate { nodes: vec![1], cuts_clients: true },
            Fault::Isolate { nodes: vec![1], cuts_clients: false },
            Fault::Cut { from: 2, to: 3, is_one_way: false },
            Fault::Cut { from: 2, to: 3, is_one_way: true },
        ]);
        assert!(faults.are_clients_cut(1) && faults.is_cut(3, 2));
    }

    #[test]
    fn one_way_cut_leaves_the_other_direction() {
        let faults = Faults::from_iter([Fault::Cut { from: 1, to: 2, is_one_way: true }]);
        assert_eq!([(1, 2), (2, 1), (1, 3)].map(|(from, to)| faults.is_cut(from, to)), [true, false, false]);
    }
}
