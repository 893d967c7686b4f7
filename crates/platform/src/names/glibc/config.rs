//! The files, variables and interfaces that a lookup depends on. They can change, so each lookup reads them again.

use std::env;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;

use super::resolv_conf::ResolvConf;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AddressFamily {
    Any,
    V4,
    V6,
}

pub(super) struct ResolverConfig {
    pub(super) resolv_conf: ResolvConf,
    /// The contents of `/etc/hosts`.
    pub(super) hosts_file: String,
    /// Whether all matching lines of `/etc/hosts` are used, rather than only the first.
    pub(super) allows_multiple_addresses: bool,
    /// Whether `/etc/nsswitch.conf` puts DNS before `/etc/hosts`.
    pub(super) is_dns_first: bool,
    /// The address families to try in order, until one yields an address.
    pub(super) families: &'static [AddressFamily],
    /// The contents of the file named by `HOSTALIASES`.
    aliases_file: String,
}

impl ResolverConfig {
    pub(super) fn read() -> Self {
        let hostname = nix::unistd::gethostname().unwrap_or_default();
        let (domains, options) = (env::var("LOCALDOMAIN").ok(), env::var("RES_OPTIONS").unwrap_or_default());
        let resolv_conf = read_or_empty("/etc/resolv.conf");
        Self {
            resolv_conf: ResolvConf::parse(&resolv_conf, &hostname.to_string_lossy(), domains, &options),
            hosts_file: read_or_empty("/etc/hosts"),
            allows_multiple_addresses: read_multi_option(),
            is_dns_first: is_dns_before_files(),
            families: configured_families(),
            aliases_file: env::var_os("HOSTALIASES").map(read_or_empty).unwrap_or_default(),
        }
    }

    /// Returns the absolute name that replaces a single-label `host` in DNS queries.
    pub(super) fn resolve_alias(&self, host: &str) -> Option<String> {
        self.aliases_file.lines().filter(|_| !host.contains('.')).find_map(|line| {
            let mut words = split_fields(line);
            words.next().filter(|alias| alias.eq_ignore_ascii_case(host))?;
            Some(format!("{}.", words.next()?.trim_end_matches('.')))
        })
    }
}

/// Splits a line into whitespace-separated fields, ignoring any `#` comment.
pub(super) fn split_fields(line: &str) -> impl Iterator<Item = &str> {
    line.split('#').next().unwrap_or_default().split_ascii_whitespace()
}

fn read_or_empty(path: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

fn read_multi_option() -> bool {
    let mut settings = read_or_empty(env::var_os("RESOLV_HOST_CONF").unwrap_or_else(|| "/etc/host.conf".into()));
    settings.extend(env::var("RESOLV_MULTI").map(|value| format!("\nmulti {value}")));
    let last = settings.lines().rev().find_map(|line| {
        let mut words = split_fields(line);
        words.next().filter(|key| key.eq_ignore_ascii_case("multi")).and(words.next())
    });
    last.is_some_and(|value| value.eq_ignore_ascii_case("on"))
}

fn is_dns_before_files() -> bool {
    let settings = read_or_empty("/etc/nsswitch.conf");
    let services = settings.lines().rev().find_map(|line| line.trim_start().strip_prefix("hosts:"));
    split_fields(services.unwrap_or_default()).find(|service| ["files", "dns"].contains(service)) == Some("dns")
}

/// Applies `AI_ADDRCONFIG` and `AI_V4MAPPED`, as `getent ahosts` does.
fn configured_families() -> &'static [AddressFamily] {
    let (mut has_v4, mut has_v6) = (false, false);
    for address in nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|interface| interface.address) {
        has_v4 |= address.as_sockaddr_in().is_some_and(|address| address.ip() != Ipv4Addr::LOCALHOST);
        has_v6 |= address.as_sockaddr_in6().is_some_and(|address| address.ip() != Ipv6Addr::LOCALHOST);
    }
    match (has_v4, has_v6) {
        (true, false) => &[AddressFamily::V4],
        (false, true) => &[AddressFamily::V6, AddressFamily::V4],
        _ => &[AddressFamily::Any],
    }
}
