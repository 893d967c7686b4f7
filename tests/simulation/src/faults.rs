//! The faults that a simulation injects, chosen by its seed.

use std::fmt;
use std::str::FromStr;

use rand::RngExt;
use serde::{Deserialize, Serialize};

use super::run::TargetRole;
use crate::random::SeededRng;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SimFault {
    /// A process is killed and restarted. Its peers' connections are reset.
    Kill,
    /// A host loses power. Some unsynced data is lost, and its peers' connections are not reset.
    PowerCut,
    /// All nodes are killed simultaneously.
    KillAll,
    /// All nodes lose power simultaneously.
    PowerCutAll,
    /// One node is partitioned from the others, and messages are dropped.
    Isolate,
    /// Existing and new connections to one node hang. The connections that it opens work.
    ClosedPorts,
    /// Each connection of one node stalls from its first large write, in one direction or both.
    MtuBlackHole,
    /// One node is partitioned from the others, and messages are delivered when the partition ends, as after TCP
    /// retransmission or a process pause.
    Delay,
    /// One node can send to the others but cannot receive from them.
    Deaf,
    /// One node can receive from the others but cannot send to them.
    Mute,
    /// Two nodes cannot reach each other, but the third can reach both.
    Bridge,
    /// Messages are dropped at random.
    Loss,
    /// Network latency is high, which reorders messages across connections.
    Slow,
    /// Syncs take many times longer than usual.
    SlowDisk,
    /// Syncs stall, as they occasionally do on cloud disks.
    DiskPause,
    /// Syncs fail, so the node has to stop and is then restarted.
    FailingDisk,
    /// A client is partitioned from one node or from all nodes.
    ClientCut,
    /// A client process is killed and replaced by a new one.
    ClientKill,
    /// The disk has no free space, so syncs fail once the preallocated space is used up. Only a persistent fault.
    FullDisk,
    /// Every sync takes seconds. Only a persistent fault.
    VerySlowDisk,
    /// The link between a node and one peer drops messages, in one direction or both. Only a persistent fault.
    LinkCut,
}

impl SimFault {
    /// Every kind of fault that is injected at random.
    pub const ALL: [Self; 18] = [
        Self::Kill,
        Self::PowerCut,
        Self::KillAll,
        Self::PowerCutAll,
        Self::Isolate,
        Self::ClosedPorts,
        Self::MtuBlackHole,
        Self::Delay,
        Self::Deaf,
        Self::Mute,
        Self::Bridge,
        Self::Loss,
        Self::Slow,
        Self::SlowDisk,
        Self::DiskPause,
        Self::FailingDisk,
        Self::ClientCut,
        Self::ClientKill,
    ];

    /// Returns the roles that this fault can target.
    #[must_use]
    pub fn target_roles(self) -> &'static [TargetRole] {
        match self {
            Self::KillAll | Self::PowerCutAll | Self::Loss | Self::Slow => &[TargetRole::Cluster],
            Self::ClientCut | Self::ClientKill => &[TargetRole::Client],
            _ => &[TargetRole::Leader, TargetRole::Follower],
        }
    }

    /// Returns whether this fault crashes nodes.
    pub(super) fn is_crash(self) -> bool {
        matches!(self, Self::Kill | Self::PowerCut | Self::KillAll | Self::PowerCutAll)
    }

    /// Returns how long a stream may stall after a fault that drops messages without closing the connection, in ms.
    /// Simulated TCP does not retransmit, so only a keep-alive detects the loss. Nodes send one every second with a 2 s
    /// timeout, and clients every 5 s with a 3 s timeout.
    pub(super) fn detection_delay_ms(self) -> u64 {
        match self {
            Self::Isolate | Self::Deaf | Self::Mute | Self::Bridge | Self::LinkCut => 3_000,
            // This loses no data, but a connection attempt may have to wait for its next SYN.
            Self::ClosedPorts => 2_000,
            Self::PowerCut | Self::PowerCutAll | Self::Loss | Self::ClientCut => 8_000,
            Self::Kill
            | Self::KillAll
            | Self::MtuBlackHole
            | Self::Delay
            | Self::Slow
            | Self::SlowDisk
            | Self::DiskPause
            | Self::FailingDisk
            | Self::FullDisk
            | Self::VerySlowDisk
            | Self::ClientKill => 0,
        }
    }

    /// Returns the relative probability of this fault.
    fn weight(self) -> u32 {
        match self {
            Self::Kill | Self::PowerCut => 6,
            Self::Isolate | Self::Delay => 4,
            Self::Deaf
            | Self::Mute
            | Self::Bridge
            | Self::Slow
            | Self::SlowDisk
            | Self::DiskPause
            | Self::ClientCut => 3,
            Self::KillAll
            | Self::PowerCutAll
            | Self::Loss
            | Self::FailingDisk
            | Self::ClientKill
            | Self::ClosedPorts
            | Self::MtuBlackHole => 2,
            Self::FullDisk | Self::VerySlowDisk | Self::LinkCut => 0,
        }
    }

    pub(super) fn random_weighted(random: &mut SeededRng) -> Self {
        let total: u32 = Self::ALL.into_iter().map(Self::weight).sum();
        let mut at = random.random_range(0..total);
        for fault in Self::ALL {
            if at < fault.weight() {
                return fault;
            }
            at -= fault.weight();
        }
        Self::Kill
    }

    pub(super) fn random_duration_steps(self, random: &mut SeededRng) -> u64 {
        match self {
            // The range covers durations both shorter and longer than the lease TTLs.
            Self::Isolate
            | Self::Delay
            | Self::Deaf
            | Self::Mute
            | Self::Bridge
            | Self::LinkCut
            | Self::ClosedPorts
            | Self::MtuBlackHole => random.random_range(100..3_000),
            Self::Kill | Self::PowerCut | Self::KillAll | Self::PowerCutAll => random.random_range(20..1_500),
            Self::Loss | Self::Slow | Self::SlowDisk | Self::ClientCut => random.random_range(300..3_000),
            Self::DiskPause | Self::FullDisk | Self::VerySlowDisk => random.random_range(500..5_000),
            Self::FailingDisk | Self::ClientKill => random.random_range(50..1_000),
        }
    }
}

impl FromStr for SimFault {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let known = || Self::ALL.map(|fault| fault.to_string()).join(", ");
        let found = Self::ALL.into_iter().find(|fault| fault.to_string() == name);
        found.ok_or_else(|| format!("no fault is named {name:?}: {}", known()))
    }
}

impl fmt::Display for SimFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Writes the kebab-case name of the variant.
        self.serialize(f)
    }
}
