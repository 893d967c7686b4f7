//! Resolves host names with the C library.
//!
//! `getaddrinfo` blocks, for many seconds if a name server is silent, and cannot be canceled. A runtime waits for its
//! blocking tasks when it shuts down, so such a task would delay the exit of a command. Each lookup therefore has a
//! detached thread instead. A caller that gives up and retries joins the running lookup, so an outage costs one thread
//! for each name, however many clients and caches the process has.
//!
//! In a static program, `crates/leasehold/src/startup.c` keeps the C library from loading modules.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::{fs, thread};

use dns_lookup::{AddrInfoHints, LookupErrorKind, SockType, getaddrinfo};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::{Resolve, ResolveError, is_localhost};

/// The addresses of `localhost`, unless `/etc/hosts` lists it.
const LOOPBACK_ADDRESSES: [IpAddr; 2] = [IpAddr::V6(Ipv6Addr::LOCALHOST), IpAddr::V4(Ipv4Addr::LOCALHOST)];
/// As in `getent ahosts`: prefer the address families that this machine has.
const LOOKUP_FLAGS: i32 = libc::AI_ADDRCONFIG | libc::AI_V4MAPPED;
/// The most names that are resolved at a time, each with a thread and a socket. Lookups of further names fail as if the
/// name server were silent.
const LOOKUPS_MAX: usize = 128;

type LookupResult = Result<Vec<IpAddr>, ResolveError>;
type Lookup = Shared<oneshot::Receiver<LookupResult>>;

static LOOKUPS: Lookups = Lookups::new();

#[derive(Debug, Clone, Copy)]
pub(super) struct SystemResolver;

impl Resolve for SystemResolver {
    fn resolve(&self, host: String) -> BoxFuture<'static, LookupResult> {
        let lookup = LOOKUPS.join_or_start(host, look_up);
        async move { lookup.ok_or(ResolveError::Unanswered)?.await.unwrap_or(Err(ResolveError::Unanswered)) }.boxed()
    }
}

/// The running lookups, by host name. Each has one thread, which removes the entry.
struct Lookups(Mutex<BTreeMap<String, Lookup>>);

impl Lookups {
    const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Returns `None` if the lookup needs a thread, and none is available.
    fn join_or_start(
        &'static self,
        host: String,
        look_up: impl FnOnce(&str) -> LookupResult + Send + 'static,
    ) -> Option<Lookup> {
        // Held until the entry is inserted, so that the thread cannot try to remove it earlier.
        let mut running = self.0.lock();
        if let Some(lookup) = running.get(&host) {
            return Some(lookup.clone());
        }
        if running.len() >= LOOKUPS_MAX {
            return None;
        }
        let (name, (sender, receiver)) = (host.clone(), oneshot::channel());
        let run = move || {
            let result = look_up(&name);
            // Remove the entry first: a caller that sees the result and retries must get a new lookup.
            self.0.lock().remove(&name);
            sender.send(result)
        };
        thread::Builder::new().name("resolver".to_owned()).spawn(run).ok()?;
        Some(running.entry(host).or_insert(receiver.shared()).clone())
    }
}

/// Applies the reserved names of RFC 6761, which the C library leaves to the name servers: `localhost` is always this
/// machine, and `invalid` never exists.
fn look_up(host: &str) -> LookupResult {
    let relative = host.strip_suffix('.').unwrap_or(host);
    if is_localhost(host) {
        Ok(localhost_addresses(&String::from_utf8_lossy(&fs::read("/etc/hosts").unwrap_or_default()), relative))
    } else if relative.to_ascii_lowercase().ends_with(".invalid") {
        Err(ResolveError::Unknown)
    } else {
        look_up_in_libc(host)
    }
}

/// `getaddrinfo` cannot be restricted to the hosts file. For a name that the file lacks, it would wait for a silent name
/// server, or trust the address that one returns.
fn localhost_addresses(hosts_file: &str, host: &str) -> Vec<IpAddr> {
    let address = |line: &str| {
        let mut words = line.split('#').next()?.split_ascii_whitespace();
        let address = words.next()?.parse().ok()?;
        words.any(|name| name.eq_ignore_ascii_case(host)).then_some(address)
    };
    let mut listed: Vec<IpAddr> = hosts_file.lines().filter_map(address).collect();
    // IPv6 comes first, as in the C library. The order matters because a listener binds the first usable address.
    listed.sort_by_key(IpAddr::is_ipv4);
    if listed.is_empty() { LOOPBACK_ADDRESSES.to_vec() } else { listed }
}

fn look_up_in_libc(host: &str) -> LookupResult {
    let hints = AddrInfoHints { flags: LOOKUP_FLAGS, socktype: SockType::Stream.into(), ..AddrInfoHints::default() };
    let found = getaddrinfo(Some(host), None, Some(hints)).map_err(|error| match error.kind() {
        LookupErrorKind::Again | LookupErrorKind::Memory | LookupErrorKind::System => ResolveError::Unanswered,
        LookupErrorKind::Fail => ResolveError::ServerFailure,
        _ => ResolveError::Unknown,
    })?;
    Ok(found.flatten().map(|info| info.sockaddr.ip().to_canonical()).collect())
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::super::tests::parse_ips;
    use super::*;

    #[test]
    fn reserved_names_resolve_without_being_listed() {
        assert_eq!(look_up("Node-1.LocalHost."), Ok(LOOPBACK_ADDRESSES.to_vec()));
        assert_eq!(look_up("node.Invalid."), Err(ResolveError::Unknown));
    }

    #[test]
    fn hosts_file_decides_the_addresses_of_localhost() {
        let file = "127.0.0.1\tLocalHost\r\n::1 ip6 localhost\n127.0.0.2 b.localhost # localhost\n";
        assert_eq!(localhost_addresses(file, "localhost"), parse_ips(&["::1", "127.0.0.1"]));
        assert_eq!(localhost_addresses(file, "b.localhost"), parse_ips(&["127.0.0.2"]));
    }

    #[tokio::test]
    async fn hung_lookups_are_shared_and_limited() {
        static LOOKUPS: Lookups = Lookups::new();
        static OUTAGE_END: Barrier = Barrier::new(LOOKUPS_MAX + 1);
        let hang = |_: &str| {
            OUTAGE_END.wait();
            Err(ResolveError::Unanswered)
        };
        let succeed = |_: &str| Ok(LOOPBACK_ADDRESSES.to_vec());
        for number in 0..LOOKUPS_MAX {
            assert!(LOOKUPS.join_or_start(format!("box-{number}"), hang).is_some());
        }
        let joined = LOOKUPS.join_or_start("box-0".to_owned(), succeed).unwrap();
        assert!(LOOKUPS.join_or_start("other".to_owned(), succeed).is_none());

        OUTAGE_END.wait();
        assert_eq!(joined.await.unwrap(), Err(ResolveError::Unanswered));
        assert!(LOOKUPS.join_or_start("box-0".to_owned(), succeed).unwrap().await.unwrap().is_ok());
    }
}
