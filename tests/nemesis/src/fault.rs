//! The faults that nemesis runs inject, and the roles to which each applies.
//!
//! Corrupt files, full disks and failing syncs are covered by the file and failpoint tests. Delays are covered by the
//! simulation.

use std::fmt;
use std::str::FromStr;

use anyhow::Context;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum NemesisFault {
    /// SIGKILL, followed by a restart when the fault is healed.
    Kill,
    /// SIGKILL, repeated while the node recovers.
    KillInRecovery,
    /// SIGSTOP for less than a TTL.
    PauseShort,
    /// SIGSTOP for longer than a TTL.
    PauseLong,
    /// Partitions a node from the other nodes. Clients can still reach it.
    CutFromPeers,
    /// Drops all packets to and from the victim.
    Isolated,
    /// Drops packets from the other nodes to the victim.
    OneWayIn,
    /// Drops packets from the victim to the other nodes.
    OneWayOut,
    /// Partitions two nodes from each other. The third node reaches both.
    Bridge,
    /// The client can reach only one node.
    OneNodeOnly,
    /// Drops a fraction of the victim's packets.
    Loss,
    /// Repeatedly resets the victim's connections during calls.
    Resets,
    /// Delivers every packet twice.
    Duplicates,
    /// Delays a fraction of the outbound packets, so that later ones overtake them.
    Reorder,
    /// Limits the victim's outbound bandwidth.
    SlowLink,
    /// The victim's DNS server responds slowly, fails or does not respond.
    SlowNames,
    /// The wall clock jumps by an hour.
    WallClock,
    /// The wall clock jumps forward and back many times per second.
    WallStrobe,
    /// Restarts the node with its monotonic clock shifted by days.
    MonotonicOffset,
    /// The clock runs fast or slow by the maximum tolerated drift.
    ClockRate,
    /// Empties the data directory, so that the node must rejoin.
    Wiped,
    /// Lowers the limit on open files to about the number in use.
    FewDescriptors,
    /// The process is repeatedly paused and resumed, so that it runs only a tenth of the time.
    StarvedCpu,
    /// Opens hundreds of idle connections to the client port.
    ConnectionFlood,
    /// Kills the node and discards its unsynced writes.
    PowerCut,
    /// Blocks every fsync for 0.5 to 5 s.
    DiskPause,
    /// Restarts the nodes one after another.
    RollingRestart,
    /// Restarts the nodes with support for a higher format level, then raises the level.
    LevelRaise,
}

/// The role of a fault's victim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VictimRole {
    /// The leader at the time of injection.
    Leader,
    /// A follower at the time of injection.
    Follower,
    /// A client process.
    Client,
    /// All nodes, either simultaneously or in turn.
    All,
}

/// A feature of the machine or the target that a fault requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Capability {
    /// nftables.
    PacketFilter,
    /// The packet filter's `dup` statement.
    PacketDuplication,
    /// Rate limiting on a network interface.
    RateLimit,
    /// Multiple queues per interface, each with its own rate.
    TrafficClasses,
    /// libfaketime, for faking the wall clock.
    FakeTime,
    /// Per-process offsets for the monotonic clock.
    TimeNamespaces,
    /// File systems that can discard unsynced writes.
    PowerCuts,
    /// A binary built with failpoints.
    Failpoints,
    /// A format level that an operator can raise.
    FormatLevels,
}

impl NemesisFault {
    /// Returns all faults, in declaration order.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::value_variants().iter().copied()
    }

    /// Returns the roles to which the fault applies. See [`NemesisFault::inapplicable_reason`] for the others.
    #[must_use]
    pub fn roles(self) -> Vec<VictimRole> {
        let roles = [VictimRole::Leader, VictimRole::Follower, VictimRole::Client, VictimRole::All];
        roles.into_iter().filter(|role| self.inapplicable_reason(*role).is_none()).collect()
    }

    /// Returns why the fault does not apply to `role`, or `None` if it does.
    #[must_use]
    pub fn inapplicable_reason(self, role: VictimRole) -> Option<&'static str> {
        match (self, role) {
            (Self::Kill | Self::PowerCut | Self::DiskPause, VictimRole::All) => None,
            (Self::RollingRestart | Self::LevelRaise, VictimRole::All) => None,
            (Self::RollingRestart | Self::LevelRaise, _) => Some("it concerns every node in turn"),
            (_, VictimRole::All) => Some("faults on single nodes overlap in the second half of a run"),
            (Self::OneNodeOnly, VictimRole::Client) => None,
            (Self::OneNodeOnly, _) => Some("it is about a client's way to the nodes"),
            (
                Self::Kill
                | Self::PauseShort
                | Self::PauseLong
                | Self::Isolated
                | Self::Loss
                | Self::Resets
                | Self::Duplicates
                | Self::Reorder
                | Self::SlowLink
                | Self::SlowNames
                | Self::StarvedCpu,
                VictimRole::Client,
            ) => None,
            (Self::KillInRecovery, VictimRole::Client) => Some("a client has nothing to recover"),
            (Self::CutFromPeers | Self::OneWayIn | Self::OneWayOut | Self::Bridge, VictimRole::Client) => {
                Some("a client has no peers; see one-node-only and isolated")
            }
            (Self::WallClock | Self::WallStrobe | Self::MonotonicOffset | Self::ClockRate, VictimRole::Client) => {
                Some("the histories are kept on the clients' clock, so that one is not touched")
            }
            (Self::Wiped | Self::PowerCut | Self::DiskPause, VictimRole::Client) => {
                Some("a client keeps nothing on disk")
            }
            (Self::FewDescriptors | Self::ConnectionFlood, VictimRole::Client) => {
                Some("a client accepts no connections")
            }
            (_, VictimRole::Leader | VictimRole::Follower) => None,
        }
    }

    #[must_use]
    pub fn required_capabilities(self) -> &'static [Capability] {
        match self {
            Self::Kill
            | Self::KillInRecovery
            | Self::PauseShort
            | Self::PauseLong
            | Self::StarvedCpu
            | Self::ConnectionFlood
            | Self::RollingRestart
            | Self::SlowNames
            | Self::ClockRate
            | Self::FewDescriptors
            | Self::Wiped => &[],
            Self::LevelRaise => &[Capability::FormatLevels],
            Self::CutFromPeers
            | Self::Isolated
            | Self::OneWayIn
            | Self::OneWayOut
            | Self::Bridge
            | Self::OneNodeOnly
            | Self::Loss
            | Self::Resets => &[Capability::PacketFilter],
            Self::Duplicates => &[Capability::PacketFilter, Capability::PacketDuplication],
            Self::Reorder => &[Capability::PacketFilter, Capability::TrafficClasses],
            Self::SlowLink => &[Capability::PacketFilter, Capability::RateLimit],
            Self::WallClock | Self::WallStrobe => &[Capability::FakeTime],
            Self::MonotonicOffset => &[Capability::TimeNamespaces],
            Self::PowerCut => &[Capability::PowerCuts],
            Self::DiskPause => &[Capability::Failpoints],
        }
    }

    /// Returns the part of the cluster that other faults must not touch while this one is active.
    #[must_use]
    pub fn scope(self) -> FaultScope {
        match self {
            Self::SlowNames => FaultScope::Network,
            _ if self.required_capabilities().contains(&Capability::PacketFilter) => FaultScope::Network,
            Self::WallClock | Self::WallStrobe | Self::ClockRate => FaultScope::Clocks,
            Self::RollingRestart | Self::LevelRaise => FaultScope::Cluster,
            Self::ConnectionFlood => FaultScope::Ports,
            _ => FaultScope::Process,
        }
    }

    /// Returns whether the fault's effect is instantaneous. Such a fault covers only the lock phases that were in
    /// progress at the moment of injection.
    #[must_use]
    pub fn is_instantaneous(self) -> bool {
        matches!(self, Self::Kill | Self::KillInRecovery | Self::PowerCut)
    }
}

/// The part of the cluster that a fault uses exclusively.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultScope {
    /// The victim's process.
    Process,
    /// The links between all hosts.
    Network,
    /// The clocks of all nodes.
    Clocks,
    /// The victim's ports.
    Ports,
    /// The whole cluster. No other fault may overlap.
    Cluster,
}

impl Capability {
    /// Returns whether the capability belongs to the target rather than the machine.
    #[must_use]
    pub fn is_target_specific(self) -> bool {
        matches!(self, Self::Failpoints | Self::FormatLevels)
    }

    /// Describes what is needed for this capability.
    #[must_use]
    pub fn requirement(self) -> &'static str {
        match self {
            Self::PacketFilter => "`nft`",
            Self::PacketDuplication => "the packet filter's `dup` statement",
            Self::RateLimit => "`tc` with tbf",
            Self::TrafficClasses => "`tc` with htb",
            Self::FakeTime => "libfaketime (Debian package faketime)",
            Self::TimeNamespaces => "root and `unshare --time`",
            Self::PowerCuts => "loop-mounted ext4 that can be shut down without a flush",
            Self::Failpoints => "a binary built with failpoints",
            Self::FormatLevels => "a workload without access tokens",
        }
    }
}

fn serde_name(value: impl Serialize) -> String {
    serde_json::to_value(value).ok().and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
}

impl fmt::Display for NemesisFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&serde_name(self))
    }
}

impl fmt::Display for VictimRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&serde_name(self))
    }
}

impl FromStr for NemesisFault {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let names = || Self::all().map(|fault| fault.to_string()).collect::<Vec<_>>().join(", ");
        Self::all()
            .find(|fault| fault.to_string() == text)
            .with_context(|| format!("{text:?} is no fault: {}", names()))
    }
}
