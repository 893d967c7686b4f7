//! A cache of the last known addresses of each host.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::race::first_success;
use super::system::SystemResolver;
use super::{Resolve, ResolveError, parse_ip_literal, split_host_port};

/// How long a connection attempt may be pending before the host's next address is tried concurrently.
const CONNECT_ATTEMPT_DELAY: Duration = Duration::from_millis(50);
/// How long a lookup result is reused before the host is resolved again.
const LOOKUP_TTL: Duration = Duration::from_millis(500);
/// The number of cached hosts at which those that are not in use are evicted.
const HOSTS_MAX: usize = 1_000;

/// Opens connections to hosts at their last known addresses. Cheap to clone.
#[derive(Clone)]
pub struct AddressCache {
    resolver: Arc<dyn Resolve>,
    hosts: Arc<Mutex<BTreeMap<String, Arc<Host>>>>,
}

impl fmt::Debug for AddressCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.hosts.lock().keys()).finish()
    }
}

impl Default for AddressCache {
    fn default() -> Self {
        Self::new(Arc::new(SystemResolver))
    }
}

impl AddressCache {
    /// Creates a cache that resolves hosts with `resolver`.
    #[must_use]
    pub fn new(resolver: Arc<dyn Resolve>) -> Self {
        Self { resolver, hosts: Arc::default() }
    }

    /// Connects to `HOST:PORT`, calling `open` for each address that it tries.
    ///
    /// Starts a lookup, but waits for it only if no address is cached. If the cached addresses do not respond, any new
    /// ones from the lookup are tried as well. If they refuse the connection while the lookup is running, the call
    /// fails immediately, and a later call uses the lookup's result.
    pub async fn connect<S, F>(&self, address: &str, open: impl Fn(SocketAddr) -> F) -> io::Result<S>
    where
        F: Future<Output = io::Result<S>>,
    {
        if let Some(address) = parse_ip_literal(address) {
            return open(address).await;
        }
        let (name, port) = split_host_port(address)?;
        let host = self.get_or_insert_host(name);
        host.start_lookup(&self.resolver);
        let known = host.addresses();
        if known.is_empty() {
            let found = host.wait_for_lookup(&self.resolver).await?;
            return host.connect_to_any(&found, port, &open).await;
        }
        let connect_to_cached_addresses = pin!(host.connect_to_any(&known, port, &open));
        let connect_to_new_addresses = pin!(async {
            let found = host.wait_for_lookup(&self.resolver).await?;
            let new: Vec<IpAddr> = found.into_iter().filter(|address| !known.contains(address)).collect();
            host.connect_to_any(&new, port, &open).await
        });
        match select(connect_to_cached_addresses, connect_to_new_addresses).await {
            Either::Left((Err(error), connect_to_new_addresses)) if !host.is_lookup_running() => {
                connect_to_new_addresses.await.map_err(|_| error)
            }
            Either::Left((opened, _)) | Either::Right((opened @ Ok(_), _)) => opened,
            Either::Right((Err(_), connect_to_cached_addresses)) => connect_to_cached_addresses.await,
        }
    }

    /// Resolves the host of `HOST:PORT` and waits for the result. Subsequent connections use the new addresses.
    pub async fn look_up(&self, address: &str) -> io::Result<()> {
        if parse_ip_literal(address).is_none() {
            self.get_or_insert_host(split_host_port(address)?.0).wait_for_lookup(&self.resolver).await?;
        }
        Ok(())
    }

    /// Returns whether a connection to `HOST:PORT` would have to wait for a lookup.
    #[must_use]
    pub fn needs_lookup(&self, address: &str) -> bool {
        parse_ip_literal(address).is_none()
            && self.with_host_state(address, |state| state.addresses.is_empty()).unwrap_or(true)
    }

    /// Returns whether connections to `HOST:PORT` are waiting for a lookup that is in progress.
    #[must_use]
    pub fn is_resolving(&self, address: &str) -> bool {
        self.with_host_state(address, |state| state.addresses.is_empty() && state.lookup == LookupState::Running)
            == Some(true)
    }

    fn with_host_state<T>(&self, address: &str, read: impl FnOnce(&HostState) -> T) -> Option<T> {
        let name = split_host_port(address).ok()?.0.to_ascii_lowercase();
        self.hosts.lock().get(&name).map(|host| read(&host.state.borrow()))
    }

    /// Returns the cached addresses of each host that has any.
    #[must_use]
    pub fn known(&self) -> BTreeMap<String, BTreeSet<IpAddr>> {
        let hosts = self.hosts.lock();
        let known =
            hosts.iter().map(|(name, host)| (name.clone(), host.state.borrow().addresses.iter().copied().collect()));
        known.filter(|(_, addresses): &(_, BTreeSet<IpAddr>)| !addresses.is_empty()).collect()
    }

    /// Seeds the cache with addresses saved by an earlier process.
    pub fn remember(&self, known: BTreeMap<String, BTreeSet<IpAddr>>) {
        for (name, addresses) in known {
            self.get_or_insert_host(&name).state.send_if_modified(|known| {
                if known.addresses.is_empty() {
                    known.addresses = addresses.into_iter().collect();
                }
                false
            });
        }
    }

    fn get_or_insert_host(&self, name: &str) -> Arc<Host> {
        let mut hosts = self.hosts.lock();
        if hosts.len() >= HOSTS_MAX {
            hosts.retain(|_, host| Arc::strong_count(host) > 1);
        }
        let name = name.to_ascii_lowercase();
        let entry = hosts.entry(name.clone());
        Arc::clone(entry.or_insert_with(|| Arc::new(Host { name, state: watch::Sender::default() })))
    }
}

struct Host {
    name: String,
    state: watch::Sender<HostState>,
}

#[derive(Default)]
struct HostState {
    /// The result of the last successful lookup.
    addresses: Vec<IpAddr>,
    /// Addresses that lost a connection race to an address tried after them. They are tried last, and the attempt fails
    /// without them once all other addresses have failed, because a refused connection already shows that the host is
    /// up.
    slow_addresses: BTreeSet<IpAddr>,
    lookup: LookupState,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum LookupState {
    /// No lookup is running, and there is no fresh result.
    #[default]
    Idle,
    Running,
    Done(Result<(), ResolveError>),
}

/// Resets the lookup state to `Idle` on drop, even if the runtime shuts down during the lookup.
struct LookupGuard<'a>(&'a Host);

impl Drop for LookupGuard<'_> {
    fn drop(&mut self) {
        self.0.state.send_modify(|state| state.lookup = LookupState::Idle);
    }
}

impl Host {
    /// Starts a lookup unless one is running or the last result is still fresh.
    fn start_lookup(self: &Arc<Self>, resolver: &Arc<dyn Resolve>) {
        let should_start = self.state.send_if_modified(|state| {
            let should_start = state.lookup == LookupState::Idle;
            state.lookup = if should_start { LookupState::Running } else { state.lookup };
            should_start
        });
        if !should_start {
            return;
        }
        let (host, found) = (Arc::clone(self), resolver.resolve(self.name.clone()));
        tokio::spawn(async move {
            let _guard = LookupGuard(&host);
            let found = found.await;
            host.state.send_modify(|state| {
                state.lookup = LookupState::Done(found.as_ref().map(|_| ()).map_err(|error| *error));
                // Keep the old addresses on failure: the name may reappear, and the host may still be reachable.
                state.addresses = found.unwrap_or_else(|_| std::mem::take(&mut state.addresses));
            });
            tokio::time::sleep(LOOKUP_TTL).await;
        });
    }

    fn is_lookup_running(&self) -> bool {
        self.state.borrow().lookup == LookupState::Running
    }

    async fn wait_for_lookup(self: &Arc<Self>, resolver: &Arc<dyn Resolve>) -> Result<Vec<IpAddr>, ResolveError> {
        let mut changes = self.state.subscribe();
        loop {
            self.start_lookup(resolver);
            let ended = changes.wait_for(|state| state.lookup != LookupState::Running).await.map(|state| state.lookup);
            if let Ok(LookupState::Done(result)) = ended {
                return result.map(|()| self.addresses());
            }
        }
    }

    fn addresses(&self) -> Vec<IpAddr> {
        let state = self.state.borrow();
        let (slow, others): (Vec<_>, Vec<_>) =
            state.addresses.iter().copied().partition(|address| state.slow_addresses.contains(address));
        [others, slow].concat()
    }

    async fn connect_to_any<S, F: Future<Output = io::Result<S>>>(
        &self,
        addresses: &[IpAddr],
        port: u16,
        open: &impl Fn(SocketAddr) -> F,
    ) -> io::Result<S> {
        let responsive_count = {
            let state = self.state.borrow();
            addresses.iter().filter(|address| !state.slow_addresses.contains(address)).count()
        };
        let primary_count = if responsive_count == 0 { addresses.len() } else { responsive_count };
        let attempt = |address: &IpAddr| open((*address, port).into());
        match first_success(addresses, primary_count, CONNECT_ATTEMPT_DELAY, attempt).await {
            Ok((position, stream)) => {
                self.state.send_if_modified(|state| {
                    state.slow_addresses.remove(&addresses[position]);
                    state.slow_addresses.extend(&addresses[..position]);
                    state.slow_addresses.retain(|address| state.addresses.contains(address));
                    false
                });
                Ok(stream)
            }
            Err(errors) => {
                self.state.send_if_modified(|state| {
                    state.slow_addresses.clear();
                    false
                });
                Err(errors.into_iter().max_by_key(error_priority).unwrap_or_else(|| io::ErrorKind::NotFound.into()))
            }
        }
    }
}

/// Ranks the errors from a host's addresses; the highest-ranked one is reported. An address that this machine has no
/// route to ranks lowest, then "connection refused", then any other error.
fn error_priority(error: &io::Error) -> u8 {
    match error.kind() {
        io::ErrorKind::NetworkUnreachable | io::ErrorKind::AddrNotAvailable => 0,
        io::ErrorKind::ConnectionRefused => 1,
        _ => 2,
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::FutureExt;
    use futures_util::future::BoxFuture;

    use super::super::tests::parse_ips;
    use super::*;

    /// The result that lookups return. With `None`, they hang.
    type LookupResponse = Option<Result<Vec<IpAddr>, ResolveError>>;

    struct FakeResolver(watch::Sender<LookupResponse>);

    impl Resolve for FakeResolver {
        fn resolve(&self, _: String) -> BoxFuture<'static, Result<Vec<IpAddr>, ResolveError>> {
            let mut found = self.0.subscribe();
            async move { found.wait_for(Option::is_some).await.unwrap().clone().unwrap() }.boxed()
        }
    }

    fn cache_resolving_to(texts: &[&str]) -> (Arc<FakeResolver>, AddressCache) {
        let resolver = Arc::new(FakeResolver(watch::Sender::new(Some(Ok(parse_ips(texts))))));
        (Arc::clone(&resolver), AddressCache::new(resolver))
    }

    /// Connects over a fake network and returns the address reached. 10.0.0.1 and ::1 accept, 10.0.1.1 refuses, and all
    /// others never respond.
    async fn try_connect(cache: &AddressCache, address: &str) -> Result<String, io::ErrorKind> {
        let open = |address: SocketAddr| match address.ip().to_string().as_str() {
            "10.0.0.1" | "::1" => async move { Ok(address.to_string()) }.boxed(),
            "10.0.1.1" => async { Err(io::ErrorKind::ConnectionRefused.into()) }.boxed(),
            _ => pending().boxed(),
        };
        cache.connect(address, open).await.map_err(|error| error.kind())
    }

    async fn wait_until_stale() {
        tokio::time::sleep(LOOKUP_TTL * 2).await;
    }

    #[tokio::test(start_paused = true)]
    async fn cached_host_is_reachable_while_dns_fails() {
        let (resolver, cache) = cache_resolving_to(&["10.0.0.1"]);
        for found in [None, Some(Err(ResolveError::Unanswered)), Some(Err(ResolveError::Unknown)), None] {
            assert_eq!(try_connect(&cache, "box-1:1").await.as_deref(), Ok("10.0.0.1:1"));
            wait_until_stale().await;
            resolver.0.send_replace(found);
            assert_eq!(try_connect(&cache, "BOX-1:2").await.as_deref(), Ok("10.0.0.1:2"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn restored_addresses_are_used_while_lookup_hangs() {
        let (_resolver, before) = cache_resolving_to(&["10.0.0.1"]);
        try_connect(&before, "box-1:1").await.unwrap();
        let (resolver, after) = cache_resolving_to(&[]);
        resolver.0.send_replace(None);
        after.remember(before.known());
        assert_eq!(try_connect(&after, "box-1:1").await.as_deref(), Ok("10.0.0.1:1"));
    }

    #[tokio::test(start_paused = true)]
    async fn host_is_reached_after_address_change() {
        for (old, first) in
            [("10.0.2.1", Ok("10.0.0.1:1".to_owned())), ("10.0.1.1", Err(io::ErrorKind::ConnectionRefused))]
        {
            let (resolver, cache) = cache_resolving_to(&[old]);
            cache.connect("box-1:1", |_| async { Ok(()) }).await.unwrap();
            wait_until_stale().await;
            resolver.0.send_replace(None);
            let (first_result, ()) = tokio::join!(try_connect(&cache, "box-1:1"), async {
                tokio::time::sleep(CONNECT_ATTEMPT_DELAY).await;
                resolver.0.send_replace(Some(Ok(parse_ips(&["10.0.0.1"]))));
            });
            assert_eq!(first_result, first, "from {old}");
            wait_until_stale().await;
            assert_eq!(try_connect(&cache, "box-1:1").await.as_deref(), Ok("10.0.0.1:1"), "from {old}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_address_is_moved_behind_working_one() {
        let (_resolver, cache) = cache_resolving_to(&["10.0.2.1", "10.0.1.1", "10.0.0.1"]);
        for _ in 0..2 {
            assert_eq!(try_connect(&cache, "box-1:1").await.as_deref(), Ok("10.0.0.1:1"));
            assert_eq!(cache.get_or_insert_host("box-1").addresses(), parse_ips(&["10.0.0.1", "10.0.2.1", "10.0.1.1"]));
            wait_until_stale().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_address_does_not_mask_connection_refused() {
        let (_resolver, cache) = cache_resolving_to(&["10.0.2.1", "10.0.0.1"]);
        assert_eq!(try_connect(&cache, "box-1:1").await.as_deref(), Ok("10.0.0.1:1"));
        let connect_to_stopped_host = |address: SocketAddr| match address.ip().to_string().as_str() {
            "10.0.0.1" => async { Err(io::ErrorKind::ConnectionRefused.into()) }.boxed(),
            _ => pending::<io::Result<()>>().boxed(),
        };
        let refused = cache.connect("box-1:1", connect_to_stopped_host).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }

    #[tokio::test(start_paused = true)]
    async fn connect_reports_most_informative_error() {
        let refused = Err(io::ErrorKind::ConnectionRefused);
        assert_eq!(try_connect(&cache_resolving_to(&["10.0.1.1"]).1, "box-1:1").await, refused);
        let errors =
            [io::ErrorKind::NetworkUnreachable, io::ErrorKind::ConnectionRefused, io::ErrorKind::HostUnreachable];
        assert!(errors.map(io::Error::from).iter().is_sorted_by_key(error_priority));
        let (resolver, cache) = cache_resolving_to(&[]);
        resolver.0.send_replace(Some(Err(ResolveError::Unknown)));
        let error = cache.connect("box-1:1", |_| async { Ok(()) }).await.unwrap_err();
        assert_eq!(ResolveError::find(&error), Some(ResolveError::Unknown));
    }
}
