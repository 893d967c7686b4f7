//! The network of a run: either one namespace per node and client process, connected by a bridge, or plain loopback.
//!
//! The driver moves into its own namespace, which contains the bridge. Nothing is created in the machine's
//! root namespace, so concurrent runs can use the same addresses.

mod dns;
mod driver_netns;
mod rules;

pub use dns::{DnsServerMode, can_redirect_dns, node_hostname};
pub use driver_netns::{enter_driver_netns, remove_stale_namespaces};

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
    /// Returns the host's IP address when namespaces are in use.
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

/// Address of the driver.
const DRIVER_ADDRESS: &str = "10.99.0.254";
const REORDER_QUEUE_PACKETS_MAX: &str = "30";

#[derive(Debug, Default)]
pub struct NemesisNetwork {
    /// Prefix of the namespace names, or `None` if all hosts use loopback.
    namespace_prefix: Option<String>,
    hosts: BTreeSet<Host>,
    rules: PacketRules,
    throttled_host: Option<Host>,
    dns: MockDnsServers,
}

impl NemesisNetwork {
    /// Creates a network in which all hosts use loopback. It does not support faults.
    #[must_use]
    pub fn loopback() -> Self {
        Self::default()
    }

    /// Creates one namespace per host. The process must have called [`enter_driver_netns`].
    pub fn with_namespaces(hosts: &[Host]) -> Result<Self> {
        let mut network = Self::loopback();
        network.namespace_prefix = Some(driver_netns::namespace_prefix());
        run(&["ip", "link", "set", "lo", "up"])?;
        run(&["ip", "link", "add", "br0", "type", "bridge"])?;
        run(&["ip", "addr", "add", &format!("{DRIVER_ADDRESS}/24"), "dev", "br0"])?;
        run(&["ip", "link", "set", "br0", "up"])?;
        for host in hosts {
            network.add_host(*host)?;
        }
        Ok(network)
    }

    fn add_host(&mut self, host: Host) -> Result<()> {
        let Some(name) = self.namespace(host) else { return Ok(()) };
        let veth = format!("v-{}", host.short_name());
        // Register the host first so that its namespace is removed even if a later step fails.
        self.hosts.insert(host);
        run(&["ip", "netns", "add", &name])?;
        run(&["ip", "link", "add", &veth, "type", "veth", "peer", "name", "eth0", "netns", &name])?;
        run(&["ip", "link", "set", &veth, "master", "br0", "up"])?;
        run(&["ip", "-n", &name, "addr", "add", &format!("{}/24", host.address()), "dev", "eth0"])?;
        run(&["ip", "-n", &name, "link", "set", "eth0", "up"])?;
        run(&["ip", "-n", &name, "link", "set", "lo", "up"])?;
        Ok(())
    }

    /// Starts one DNS server per host. The servers resolve the node hostnames.
    pub fn start_dns_servers(&mut self) -> Result<()> {
        for host in self.hosts.clone() {
            if let Some(namespace) = self.namespace(host) {
                self.dns.serve(host, &namespace)?;
            }
        }
        Ok(())
    }

    pub fn set_dns_mode(&mut self, host: Host, behavior: DnsServerMode) {
        self.dns.set_mode(host, behavior);
    }

    /// Returns the name of the host's namespace, or `None` on loopback.
    #[must_use]
    pub fn namespace(&self, host: Host) -> Option<String> {
        Some(format!("{}-{}", self.namespace_prefix.as_ref()?, host.short_name()))
    }

    /// Returns the arguments to prepend to a command so that it runs on `host`.
    #[must_use]
    pub fn command_prefix(&self, host: Host) -> Vec<String> {
        match self.namespace(host) {
            Some(name) => vec!["nsenter".into(), format!("--net=/run/netns/{name}")],
            None => Vec::new(),
        }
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
        let Some(name) = self.namespace(host) else { return Ok(()) };
        self.throttled_host = Some(host);
        let rate = format!("{kbit}kbit");
        let args = ["tc", "-n", &name, "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", &rate];
        run(&[&args[..], &["burst", "16kb", "latency", "400ms"]].concat()).map(drop)
    }

    /// Diverts `per_mille` of every thousand outbound packets to a slow queue, so that later packets overtake them.
    /// Packets that overflow the queue are dropped.
    pub fn reorder_packets(&mut self, host: Host, per_mille: u32, kbit: u32) -> Result<()> {
        let Some(name) = self.namespace(host) else { return Ok(()) };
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
        if let Some(name) = self.throttled_host.take().and_then(|host| self.namespace(host)) {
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
}

impl Drop for NemesisNetwork {
    fn drop(&mut self) {
        for name in self.hosts.iter().filter_map(|host| self.namespace(*host)) {
            // If this fails, the next run cleans up.
            let _ = run(&["ip", "netns", "del", &name]);
        }
        if self.namespace_prefix.is_some() {
            driver_netns::remove_driver_netns();
        }
    }
}
