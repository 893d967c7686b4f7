//! The network of a run: a namespace for every node and every client process, joined by one bridge; or loopback.
//!
//! The driver itself moves into a namespace of its own, the hub, where the bridge is: nothing is made in the namespace
//! of the machine, and several runs side by side use the same addresses.

mod dns;
mod hub;
mod rules;

pub use dns::{DnsServerMode, can_redirect_dns as names_are_possible, node_hostname};
pub use hub::{enter_hub, remove_leftovers};

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::Result;

use super::shell::{run, run_with_input};
use dns::MockDnsServers;
use rules::{PacketRules, REORDER_CLASS_ID};

/// Somebody with an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Host {
    /// A node, by id.
    Node(u64),
    /// A client process, by number from 1.
    Client(u32),
}

impl Host {
    /// Its address in a network of namespaces.
    #[must_use]
    pub fn address(self) -> String {
        match self {
            Self::Node(id) => format!("10.99.0.{id}"),
            Self::Client(number) => format!("10.99.0.{}", 100 + number),
        }
    }

    fn short_name(self) -> String {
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

/// What is wrong with the way from one host to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PacketFault {
    /// Nothing arrives.
    Drop,
    /// So many packets of a thousand do not.
    Loss(u32),
    /// So many packets of a thousand are answered with a reset.
    Reset(u32),
    /// Every packet arrives twice.
    Duplicate,
}

/// Address of the hub, where the driver is.
const HUB_ADDRESS: &str = "10.99.0.254";
/// Packets that wait to be late.
const REORDER_QUEUE_PACKETS_MAX: &str = "30";

/// The network of a run.
#[derive(Debug)]
pub struct ChaosNetwork {
    /// Name of the namespaces up to the host; None: everybody is on loopback.
    namespace_prefix: Option<String>,
    hosts: BTreeSet<Host>,
    rules: PacketRules,
    shaped_host: Option<Host>,
    dns: MockDnsServers,
}

impl ChaosNetwork {
    /// Everybody on loopback: nothing can be done to it.
    #[must_use]
    pub fn loopback() -> Self {
        Self {
            namespace_prefix: None,
            hosts: BTreeSet::new(),
            rules: PacketRules::default(),
            shaped_host: None,
            dns: MockDnsServers::default(),
        }
    }

    /// Makes the namespaces. The process must be in the hub, see [`enter`].
    pub fn with_namespaces(hosts: &[Host]) -> Result<Self> {
        let mut network = Self::loopback();
        network.namespace_prefix = Some(hub::namespace_prefix());
        run(&["ip", "link", "set", "lo", "up"])?;
        run(&["ip", "link", "add", "br0", "type", "bridge"])?;
        run(&["ip", "addr", "add", &format!("{HUB_ADDRESS}/24"), "dev", "br0"])?;
        run(&["ip", "link", "set", "br0", "up"])?;
        for host in hosts {
            network.add_host(*host)?;
        }
        Ok(network)
    }

    fn add_host(&mut self, host: Host) -> Result<()> {
        let Some(name) = self.namespace(host) else { return Ok(()) };
        let veth = format!("v-{}", host.short_name());
        // Known before it is made, so that it is removed whatever fails.
        self.hosts.insert(host);
        run(&["ip", "netns", "add", &name])?;
        run(&["ip", "link", "add", &veth, "type", "veth", "peer", "name", "eth0", "netns", &name])?;
        run(&["ip", "link", "set", &veth, "master", "br0", "up"])?;
        run(&["ip", "-n", &name, "addr", "add", &format!("{}/24", host.address()), "dev", "eth0"])?;
        run(&["ip", "-n", &name, "link", "set", "eth0", "up"])?;
        run(&["ip", "-n", &name, "link", "set", "lo", "up"])?;
        Ok(())
    }

    /// Gives each host a name server that knows the nodes.
    pub fn start_dns_servers(&mut self) -> Result<()> {
        for host in self.hosts.clone() {
            if let Some(namespace) = self.namespace(host) {
                self.dns.serve(host, &namespace)?;
            }
        }
        Ok(())
    }

    /// From now on the name server of a host is like this.
    pub fn set_dns_behavior(&mut self, host: Host, behavior: DnsServerMode) {
        self.dns.set(host, behavior);
    }

    /// The namespace of a host.
    #[must_use]
    pub fn namespace(&self, host: Host) -> Option<String> {
        Some(format!("{}-{}", self.namespace_prefix.as_ref()?, host.short_name()))
    }

    /// The words before a command that is to run on a host.
    #[must_use]
    pub fn command_prefix(&self, host: Host) -> Vec<String> {
        match self.namespace(host) {
            Some(name) => vec!["nsenter".into(), format!("--net=/run/netns/{name}")],
            None => Vec::new(),
        }
    }

    /// All hosts but one.
    #[must_use]
    pub fn other_hosts(&self, host: Host) -> Vec<Host> {
        self.hosts.iter().copied().filter(|other| *other != host).collect()
    }

    /// From now on these ways are in trouble, in this direction.
    pub fn add_packet_fault(&mut self, links: &[(Host, Host)], fault: PacketFault) -> Result<()> {
        for (from, to) in links {
            self.rules.add_fault(*from, *to, fault);
        }
        self.apply_rules(links.iter().flat_map(|(from, to)| [*from, *to]).collect())
    }

    /// Limits what a host sends.
    pub fn limit_bandwidth(&mut self, host: Host, kbit: u32) -> Result<()> {
        let Some(name) = self.namespace(host) else { return Ok(()) };
        self.shaped_host = Some(host);
        let rate = format!("{kbit}kbit");
        let args = ["tc", "-n", &name, "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", &rate];
        run(&[&args[..], &["burst", "16kb", "latency", "400ms"]].concat()).map(drop)
    }

    /// A share (of a thousand) of the packets that a host sends goes through a queue of its own, which sends so little
    /// that later packets overtake them. What does not fit into it is lost.
    pub fn reorder_packets(&mut self, host: Host, per_mille: u32, kbit: u32) -> Result<()> {
        let Some(name) = self.namespace(host) else { return Ok(()) };
        self.shaped_host = Some(host);
        let rate = format!("{kbit}kbit");
        let add = |args: &[&str]| {
            let argv = [&["tc", "-n", &name, args[0], "add", "dev", "eth0"][..], &args[1..]].concat();
            run(&argv).map(drop)
        };
        add(&["qdisc", "root", "handle", "1:", "htb", "default", "1"])?;
        add(&["class", "parent", "1:", "classid", "1:1", "htb", "rate", "10gbit", "quantum", "60000"])?;
        // Without a burst each packet waits for what the one before it has cost.
        let slow_class = ["class", "parent", "1:", "classid", REORDER_CLASS_ID, "htb", "rate", &rate];
        add(&[&slow_class[..], &["burst", "1", "cburst", "1", "quantum", "1600"]].concat())?;
        add(&["qdisc", "parent", REORDER_CLASS_ID, "pfifo", "limit", REORDER_QUEUE_PACKETS_MAX])?;
        self.rules.reorder(host, per_mille);
        self.apply_rules(BTreeSet::from([host]))
    }

    /// Everything passes again.
    pub fn heal(&mut self) -> Result<()> {
        self.dns.heal();
        if let Some(name) = self.shaped_host.take().and_then(|host| self.namespace(host)) {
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
            let Some(name) = self.namespace(host) else { continue };
            let netns_flag = format!("--net=/run/netns/{name}");
            run_with_input(&["nsenter", &netns_flag, "nft", "-f", "-"], &self.rules.to_nft_table(host))?;
        }
        Ok(())
    }

    fn remove_namespaces(&mut self) {
        let names: BTreeMap<Host, String> =
            self.hosts.iter().filter_map(|host| Some((*host, self.namespace(*host)?))).collect();
        for name in names.values() {
            // What cannot be removed now is removed by the next run.
            let _ = run(&["ip", "netns", "del", name]);
        }
        if self.namespace_prefix.is_some() {
            hub::remove_hub();
        }
    }
}

impl Drop for ChaosNetwork {
    fn drop(&mut self) {
        self.remove_namespaces();
    }
}
