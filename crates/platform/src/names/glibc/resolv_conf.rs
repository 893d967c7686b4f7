//! Parsing of `/etc/resolv.conf`. As in glibc, invalid entries are ignored and the rest still apply.

use std::net::{SocketAddr, SocketAddrV6};
use std::time::Duration;

use crate::names::literal::parse_ipv4;

pub(super) const DNS_PORT: u16 = 53;
const SERVERS_MAX: usize = 3;

/// The fields are the options of resolv.conf(5).
#[derive(Default)]
pub(super) struct ResolvConf {
    pub(super) servers: Vec<SocketAddr>,
    pub(super) search: Vec<String>,
    pub(super) ndots: usize,
    timeout_secs: usize,
    pub(super) attempts: usize,
    pub(super) edns0: bool,
    pub(super) use_vc: bool,
    pub(super) no_aaaa: bool,
    pub(super) no_tld_query: bool,
}

impl ResolvConf {
    /// `domains` and `options` are the values of `LOCALDOMAIN` and `RES_OPTIONS`, which override the file.
    pub(super) fn parse(text: &str, hostname: &str, domains: Option<String>, options: &str) -> Self {
        let search = hostname.split_once('.').map(|(_, domain)| domain.to_owned()).into_iter().collect();
        let mut conf = Self { search, ndots: 1, timeout_secs: 5, attempts: 2, ..Self::default() };
        for (keyword, values) in text.lines().filter_map(|line| line.split_once([' ', '\t'])) {
            let mut words = values.split_ascii_whitespace().peekable();
            match (keyword, words.peek().copied()) {
                ("nameserver", Some(address)) => conf.servers.extend(parse_server(address)),
                ("domain", Some(domain)) => conf.search = vec![domain.to_owned()],
                ("search", Some(_)) => conf.search = words.map(str::to_owned).collect(),
                ("options", _) => words.for_each(|option| conf.apply_option(option)),
                _ => {}
            }
        }
        conf.servers.truncate(SERVERS_MAX);
        if let Some(domains) = domains {
            // Leading whitespace yields an empty first domain, which means the root.
            let domains = domains.split([' ', '\t']).enumerate().filter(|(at, domain)| *at == 0 || !domain.is_empty());
            conf.search = domains.map(|(_, domain)| domain.to_owned()).collect();
        }
        options.split_ascii_whitespace().for_each(|option| conf.apply_option(option));
        conf
    }

    /// Returns how long to wait for the server at this position before the next one is queried.
    pub(super) fn server_timeout(&self, position: usize) -> Duration {
        let shares = if position == 0 { 1 } else { self.servers.len() };
        Duration::from_secs(((self.timeout_secs << position) / shares).max(1) as u64)
    }

    fn apply_option(&mut self, option: &str) {
        let (name, value) = option.split_once(':').unwrap_or((option, ""));
        let digits = value.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
        let number: usize = digits.parse().unwrap_or(0);
        match name {
            "ndots" => self.ndots = number.min(15),
            "timeout" => self.timeout_secs = number.min(30),
            "attempts" => self.attempts = number.clamp(1, 5),
            _ => {
                // glibc matches by prefix.
                self.edns0 |= name.starts_with("edns0");
                self.use_vc |= name.starts_with("use-vc");
                self.no_aaaa |= name.starts_with("no-aaaa");
                self.no_tld_query |= name.starts_with("no-tld-query") || name.starts_with("no_tld_query");
            }
        }
    }
}

fn parse_server(address: &str) -> Option<SocketAddr> {
    if let Some(ip) = parse_ipv4(address) {
        return Some((ip, DNS_PORT).into());
    }
    let (ip, scope) = address.split_once('%').unwrap_or((address, "0"));
    let scope = scope.parse().or_else(|_| nix::net::if_::if_nametoindex(scope)).unwrap_or(0);
    Some(SocketAddrV6::new(ip.parse().ok()?, DNS_PORT, 0, scope).into())
}
