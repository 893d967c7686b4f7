//! The last known addresses of hosts.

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
use super::{Resolve, ResolveError, literal, split};

/// How long an address may be silent before the next one of the host is tried, too.
const PATIENCE: Duration = Duration::from_millis(50);
/// For so long a result counts as new, and the host is not looked up again.
const FRESH: Duration = Duration::from_millis(500);
/// When so many hosts are known, those that nobody connects to are forgotten.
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
    /// Returns a cache that looks hosts up with `resolver`.
    #[must_use]
    pub fn new(resolver: Arc<dyn Resolve>) -> Self {
        Self { resolver, hosts: Arc::default() }
    }

    /// Connects to `HOST:PORT`; `open` connects to one address.
    ///
    /// It looks the host up, and waits for that only if no address is known. If the known ones are silent, it goes on to
    /// those that the look-up finds. If they refuse, it fails at once: the next call uses what was found by then.
    pub async fn connect<S, F>(&self, address: &str, open: impl Fn(SocketAddr) -> F) -> io::Result<S>
    where
        F: Future<Output = io::Result<S>>,
    {
        if let Some(address) = literal(address) {
            return open(address).await;
        }
        let (name, port) = split(address)?;
        let host = self.host(name);
        host.look_up(&self.resolver);
        let known = host.addresses();
        if known.is_empty() {
            let found = host.looked_up(&self.resolver).await?;
            return host.open_first(&found, port, &open).await;
        }
        let opening = pin!(host.open_first(&known, port, &open));
        let moved = pin!(async {
            let found = host.looked_up(&self.resolver).await?;
            let new: Vec<IpAddr> = found.into_iter().filter(|address| !known.contains(address)).collect();
            host.open_first(&new, port, &open).await
        });
        match select(opening, moved).await {
            Either::Left((Err(error), moved)) if !host.is_looked_up_now() => moved.await.map_err(|_| error),
            Either::Left((opened, _)) | Either::Right((opened @ Ok(_), _)) => opened,
            Either::Right((Err(_), opening)) => opening.await,
        }
    }

    /// Looks the host of `HOST:PORT` up, and waits for that. Connections go where its name leads from then on.
    pub async fn look_up(&self, address: &str) -> io::Result<()> {
        if literal(address).is_none() {
            self.host(split(address)?.0).looked_up(&self.resolver).await?;
        }
        Ok(())
    }

    /// Returns whether a connection to `HOST:PORT` would have to wait for a lookup.
    #[must_use]
    pub fn needs_lookup(&self, address: &str) -> bool {
        literal(address).is_none() && self.inspect(address, |known| known.addresses.is_empty()).unwrap_or(true)
    }

    /// Returns whether connections to `HOST:PORT` are waiting for a lookup that is in progress.
    #[must_use]
    pub fn is_resolving(&self, address: &str) -> bool {
        self.inspect(address, |known| known.addresses.is_empty() && known.lookup == Lookup::Running) == Some(true)
    }

    fn inspect<T>(&self, address: &str, read: impl FnOnce(&Known) -> T) -> Option<T> {
        let name = split(address).ok()?.0.to_ascii_lowercase();
        self.hosts.lock().get(&name).map(|host| read(&host.known.borrow()))
    }

    /// Returns the hosts with known addresses.
    #[must_use]
    pub fn known(&self) -> BTreeMap<String, BTreeSet<IpAddr>> {
        let hosts = self.hosts.lock();
        let known =
            hosts.iter().map(|(name, host)| (name.clone(), host.known.borrow().addresses.iter().copied().collect()));
        known.filter(|(_, addresses): &(_, BTreeSet<IpAddr>)| !addresses.is_empty()).collect()
    }

    /// Takes over what an earlier process knew.
    pub fn remember(&self, known: BTreeMap<String, BTreeSet<IpAddr>>) {
        for (name, addresses) in known {
            self.host(&name).known.send_if_modified(|known| {
                if known.addresses.is_empty() {
                    known.addresses = addresses.into_iter().collect();
                }
                false
            });
        }
    }

    fn host(&self, name: &str) -> Arc<Host> {
        let mut hosts = self.hosts.lock();
        if hosts.len() >= HOSTS_MAX {
            hosts.retain(|_, host| Arc::strong_count(host) > 1);
        }
        let name = name.to_ascii_lowercase();
        Arc::clone(
            hosts.entry(name.clone()).or_insert_with(|| Arc::new(Host { name, known: watch::Sender::default() })),
        )
    }
}

struct Host {
    name: String,
    known: watch::Sender<Known>,
}

#[derive(Default)]
struct Known {
    /// From the last look-up that found any.
    addresses: Vec<IpAddr>,
    /// Those that did not answer when a later one did. They are tried last, and only while the others are silent: if
    /// those refuse, the host is there.
    slow: BTreeSet<IpAddr>,
    lookup: Lookup,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Lookup {
    /// There is no new result.
    #[default]
    None,
    Running,
    Done(Result<(), ResolveError>),
}

/// Notes that a look-up has ended, also if its runtime ends before it.
struct Ended<'a>(&'a Host);

impl Drop for Ended<'_> {
    fn drop(&mut self) {
        self.0.known.send_modify(|known| known.lookup = Lookup::None);
    }
}

impl Host {
    /// Begins to look the host up, unless that is under way or has just been done.
    fn look_up(self: &Arc<Self>, resolver: &Arc<dyn Resolve>) {
        let begins = self.known.send_if_modified(|known| {
            let begins = known.lookup == Lookup::None;
            known.lookup = if begins { Lookup::Running } else { known.lookup };
            begins
        });
        if !begins {
            return;
        }
        let (host, found) = (Arc::clone(self), resolver.resolve(self.name.clone()));
        tokio::spawn(async move {
            let _ended = Ended(&host);
            let found = found.await;
            host.known.send_modify(|known| {
                known.lookup = Lookup::Done(found.as_ref().map(|_| ()).map_err(|error| *error));
                // A name that is gone may come back, and its host may still be there.
                known.addresses = found.unwrap_or_else(|_| std::mem::take(&mut known.addresses));
            });
            tokio::time::sleep(FRESH).await;
        });
    }

    fn is_looked_up_now(&self) -> bool {
        self.known.borrow().lookup == Lookup::Running
    }

    /// Waits for the result of the look-up.
    async fn looked_up(self: &Arc<Self>, resolver: &Arc<dyn Resolve>) -> Result<Vec<IpAddr>, ResolveError> {
        let mut changes = self.known.subscribe();
        loop {
            self.look_up(resolver);
            let ended = changes.wait_for(|known| known.lookup != Lookup::Running).await.map(|known| known.lookup);
            if let Ok(Lookup::Done(result)) = ended {
                return result.map(|()| self.addresses());
            }
        }
    }

    fn addresses(&self) -> Vec<IpAddr> {
        let known = self.known.borrow();
        let (slow, others): (Vec<_>, Vec<_>) =
            known.addresses.iter().copied().partition(|address| known.slow.contains(address));
        [others, slow].concat()
    }

    async fn open_first<S, F>(&self, addresses: &[IpAddr], port: u16, open: &impl Fn(SocketAddr) -> F) -> io::Result<S>
    where
        F: Future<Output = io::Result<S>>,
    {
        let good = {
            let known = self.known.borrow();
            addresses.iter().filter(|address| !known.slow.contains(address)).count()
        };
        let decisive = if good == 0 { addresses.len() } else { good };
        match first_success(addresses, decisive, PATIENCE, |address| open((*address, port).into())).await {
            Ok((position, stream)) => {
                self.known.send_if_modified(|known| {
                    known.slow.remove(&addresses[position]);
                    known.slow.extend(&addresses[..position]);
                    known.slow.retain(|address| known.addresses.contains(address));
                    false
                });
                Ok(stream)
            }
            Err(errors) => {
                self.known.send_if_modified(|known| {
                    known.slow.clear();
                    false
                });
                Err(errors.into_iter().max_by_key(weight).unwrap_or_else(|| io::ErrorKind::NotFound.into()))
            }
        }
    }
}

/// Orders the errors of several addresses by how much they say about the host. It refuses connections only if no address
/// failed in another way, but an address that this machine cannot reach at all says nothing.
fn weight(error: &io::Error) -> u8 {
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

    use super::super::tests::addresses;
    use super::*;

    /// What look-ups find from now on. None: they take for ever.
    type Found = Option<Result<Vec<IpAddr>, ResolveError>>;

    struct Servers(watch::Sender<Found>);

    impl Resolve for Servers {
        fn resolve(&self, _: String) -> BoxFuture<'static, Result<Vec<IpAddr>, ResolveError>> {
            let mut found = self.0.subscribe();
            async move { found.wait_for(Option::is_some).await.unwrap().clone().unwrap() }.boxed()
        }
    }

    /// A host with these addresses.
    fn known(texts: &[&str]) -> (Arc<Servers>, AddressCache) {
        let servers = Arc::new(Servers(watch::Sender::new(Some(Ok(addresses(texts))))));
        (Arc::clone(&servers), AddressCache::new(servers))
    }

    /// Where a connection comes about. At 10.0.0.1 there is a host, 10.0.1.1 refuses, and all others are silent.
    async fn reached(cache: &AddressCache, address: &str) -> Result<String, io::ErrorKind> {
        let open = |address: SocketAddr| match address.ip().to_string().as_str() {
            "10.0.0.1" | "::1" => async move { Ok(address.to_string()) }.boxed(),
            "10.0.1.1" => async { Err(io::ErrorKind::ConnectionRefused.into()) }.boxed(),
            _ => pending().boxed(),
        };
        cache.connect(address, open).await.map_err(|error| error.kind())
    }

    async fn is_old() {
        tokio::time::sleep(FRESH * 2).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_known_host_is_reached_while_nobody_answers_for_its_name() {
        let (servers, cache) = known(&["10.0.0.1"]);
        for found in [None, Some(Err(ResolveError::Unanswered)), Some(Err(ResolveError::Unknown)), None] {
            assert_eq!(reached(&cache, "box-1:1").await.as_deref(), Ok("10.0.0.1:1"));
            is_old().await;
            servers.0.send_replace(found);
            assert_eq!(reached(&cache, "BOX-1:2").await.as_deref(), Ok("10.0.0.1:2"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_goes_on_with_what_the_one_before_it_knew() {
        let (_servers, before) = known(&["10.0.0.1"]);
        reached(&before, "box-1:1").await.unwrap();
        let (servers, after) = known(&[]);
        servers.0.send_replace(None);
        after.remember(before.known());
        assert_eq!(reached(&after, "box-1:1").await.as_deref(), Ok("10.0.0.1:1"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_that_has_moved_is_found() {
        for (old, first) in
            [("10.0.2.1", Ok("10.0.0.1:1".to_owned())), ("10.0.1.1", Err(io::ErrorKind::ConnectionRefused))]
        {
            let (servers, cache) = known(&[old]);
            cache.connect("box-1:1", |_| async { Ok(()) }).await.unwrap();
            is_old().await;
            servers.0.send_replace(None);
            let (reached_first, ()) = tokio::join!(reached(&cache, "box-1:1"), async {
                tokio::time::sleep(PATIENCE).await;
                servers.0.send_replace(Some(Ok(addresses(&["10.0.0.1"]))));
            });
            assert_eq!(reached_first, first, "from {old}");
            is_old().await;
            assert_eq!(reached(&cache, "box-1:1").await.as_deref(), Ok("10.0.0.1:1"), "from {old}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_address_of_several_is_waited_for_once() {
        let (_servers, cache) = known(&["10.0.2.1", "10.0.1.1", "10.0.0.1"]);
        for _ in 0..2 {
            assert_eq!(reached(&cache, "box-1:1").await.as_deref(), Ok("10.0.0.1:1"));
            assert_eq!(cache.host("box-1").addresses(), addresses(&["10.0.0.1", "10.0.2.1", "10.0.1.1"]));
            is_old().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_address_does_not_hide_that_a_host_refuses() {
        let (_servers, cache) = known(&["10.0.2.1", "10.0.0.1"]);
        assert_eq!(reached(&cache, "box-1:1").await.as_deref(), Ok("10.0.0.1:1"));
        let has_ended = |address: SocketAddr| match address.ip().to_string().as_str() {
            "10.0.0.1" => async { Err(io::ErrorKind::ConnectionRefused.into()) }.boxed(),
            _ => pending::<io::Result<()>>().boxed(),
        };
        let refused = cache.connect("box-1:1", has_ended).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_refuses_if_all_its_addresses_do() {
        let refused = Err(io::ErrorKind::ConnectionRefused);
        assert_eq!(reached(&known(&["10.0.1.1"]).1, "box-1:1").await, refused);
        let errors =
            [io::ErrorKind::NetworkUnreachable, io::ErrorKind::ConnectionRefused, io::ErrorKind::HostUnreachable];
        assert!(errors.map(io::Error::from).iter().is_sorted_by_key(weight));
        let (servers, cache) = known(&[]);
        servers.0.send_replace(Some(Err(ResolveError::Unknown)));
        let error = cache.connect("box-1:1", |_| async { Ok(()) }).await.unwrap_err();
        assert_eq!(ResolveError::find(&error), Some(ResolveError::Unknown));
    }
}
