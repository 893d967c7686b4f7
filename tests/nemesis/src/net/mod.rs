//! The network of a run: one namespace per node and client process, connected by a bridge, and its faults.

mod dns;
mod namespaces;
mod rules;

pub use dns::{DnsServerMode, node_hostname};
pub use namespaces::enter_namespaces;

use std::collections::BTreeSet;
use std::fmt;

use anyhow::Result;

use super::shell::{run, run_with_input};
use dns::MockDnsServers;
use rules::{PacketRules, REORDER_CLASS_ID};

/// A network participant with its own address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Host {
    /// A node, by id.
    Node(u64),
    /// A client process, numbered from 1.
    Client(u32),
}

impl Host {
    #[must_use]
    pub fn address(self) -> String {
        match self {
            Self::Node(id) => format!("10.0.0.{id}"),
            Self::Client(number) => format!("10.0.0.{}", 100 + number),
        }
    }

    /// Returns the arguments to prepend to a command so that it runs on this host.
    #[must_use]
    pub fn command_prefix(self) -> Vec<String> {
        vec!["nsenter".into(), format!("--net={}", self.namespace_path())]
    }

    fn namespace_path(self) -> String {
        format!("/run/netns/{}", self.namespace())
    }

    fn namespace(self) -> String {
        match self {
            Self::Node(id) => format!("n{id}"),
            Self::Client(number) => format!("c{number}"),
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "node {id}"),
            Self::Client(number) => write!(f, "client {number}"),
        }
    }
}

/// A fault that affects the packets from one host to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PacketFault {
    /// Drops all packets.
    Drop,
    /// Drops this many packets per thousand.
    Loss(u32),
    /// Responds to this many packets per thousand with a TCP reset.
    Reset(u32),
    /// Delivers every packet twice.
    Duplicate,
}

const REORDER_QUEUE_PACKETS_MAX: &str = "30";

#[derive(Debug, Default)]
pub struct NemesisNetwork {
    hosts: BTreeSet<Host>,
    rules: PacketRules,
    throttled_host: Option<Host>,
    dns: MockDnsServers,
}

impl NemesisNetwork {
    /// Creates the hosts and their DNS servers. The process must have called [`enter_namespaces`].
    pub fn create(hosts: &[Host]) -> Result<Self> {
        let mut network = Self { hosts: hosts.iter().copied().collect(), ..Self::default() };
        for host in hosts {
            namespaces::add_host(*host)?;
            network.dns.serve(*host)?;
        }
        Ok(network)
    }

    pub fn set_dns_mode(&mut self, host: Host, behavior: DnsServerMode) {
        self.dns.set_mode(host, behavior);
    }

    #[must_use]
    pub fn other_hosts(&self, host: Host) -> Vec<Host> {
        self.hosts.iter().copied().filter(|other| *other != host).collect()
    }

    /// Applies `fault` to each directed `(from, to)` link.
    pub fn add_packet_fault(&mut self, links: &[(Host, Host)], fault: PacketFault) -> Result<()> {
        for (from, to) in links {
            self.rules.add_fault(*from, *to, fault);
        }
        self.apply_rules(links.iter().flat_map(|(from, to)| [*from, *to]).collect())
    }

    /// Limits the host's outbound bandwidth to `kbit` kbit/s.
    pub fn limit_bandwidth(&mut self, host: Host, kbit: u32) -> Result<()> {
        let name = host.namespace();
        self.throttled_host = Some(host);
        let rate = format!("{kbit}kbit");
        let args = ["tc", "-n", &name, "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", &rate];
        run(&[&args[..], &["burst", "16kb", "latency", "400ms"]].concat()).map(drop)
    }

    /// Diverts `per_mille` of every thousand outbound packets to a slow queue, so that later packets overtake them.
    /// Packets that overflow the queue are dropped.
    pub fn reorder_packets(&mut self, host: Host, per_mille: u32, kbit: u32) -> Result<()> {
        let name = host.namespace();
        self.throttled_host = Some(host);
        let rate = format!("{kbit}kbit");
        let add = |args: &[&str]| {
            let argv = [&["tc", "-n", &name, args[0], "add", "dev", "eth0"][..], &args[1..]].concat();
            run(&argv).map(drop)
        };
        add(&["qdisc", "root", "handle", "1:", "htb", "default", "1"])?;
        add(&["class", "parent", "1:", "classid", "1:1", "htb", "rate", "10gbit", "quantum", "60000"])?;
        // With no burst allowance, each packet waits for the transmission time of the previous one.
        let slow_class = ["class", "parent", "1:", "classid", REORDER_CLASS_ID, "htb", "rate", &rate];
        add(&[&slow_class[..], &["burst", "1", "cburst", "1", "quantum", "1600"]].concat())?;
        add(&["qdisc", "parent", REORDER_CLASS_ID, "pfifo", "limit", REORDER_QUEUE_PACKETS_MAX])?;
        self.rules.add_reordering(host, per_mille);
        self.apply_rules(BTreeSet::from([host]))
    }

    /// Removes all network and DNS faults.
    pub fn heal(&mut self) -> Result<()> {
        self.dns.heal();
        if let Some(name) = self.throttled_host.take().map(Host::namespace) {
            run(&["tc", "-n", &name, "qdisc", "del", "dev", "eth0", "root"])?;
        }
        if self.rules.is_empty() {
            return Ok(());
        }
        self.rules = PacketRules::default();
        self.apply_rules(self.hosts.clone())
    }

    fn apply_rules(&self, hosts: BTreeSet<Host>) -> Result<()> {
        for host in hosts {
            let netns_flag = format!("--net={}", host.namespace_path());
            run_with_input(&["nsenter", &netns_flag, "nft", "-f", "-"], &self.rules.to_nft_table(host))?;
        }
        Ok(())
    }
}
