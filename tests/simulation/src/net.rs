//! The simulated network used by nodes and clients.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use leasehold_platform::names::AddressCache;
use leasehold_platform::net::{Accept, ByteStream, Dial, Dialer, Listener};
use turmoil::net::{TcpListener, TcpStream};

use super::dns::SimResolver;
use super::stream::{SimStream, has_closed_ports};
use super::{access, init, operator, persistent};

/// The kernel's delay before it first retransmits a SYN. The delay doubles with each retry.
const SYN_RETRY_DELAY: Duration = Duration::from_secs(1);

thread_local! {
    /// The addresses that currently have a listener, in the form that clients dial. Thread-local because all hosts of a
    /// simulation run on one thread.
    static LISTENING_ADDRESSES: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

struct SimListener {
    listener: TcpListener,
    address: String,
}

/// Binds a port on the current host, whose name must be `host`.
pub(super) async fn listen(host: &str, port: u16) -> io::Result<Listener> {
    let listener = TcpListener::bind(("0.0.0.0", port)).await?;
    let address = format!("{host}:{port}");
    LISTENING_ADDRESSES.with_borrow_mut(|open| open.insert(address.clone()));
    Ok(Listener::new(Box::new(SimListener { listener, address })))
}

impl Drop for SimListener {
    fn drop(&mut self) {
        LISTENING_ADDRESSES.with_borrow_mut(|open| open.remove(&self.address));
    }
}

impl Accept for SimListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>> {
        async {
            let (stream, address) = self.listener.accept().await?;
            let server = stream.local_addr()?.ip();
            Ok((SimStream::wrap(stream, server)?, address))
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    fn has_cluster_secret(&self, client: SocketAddr) -> bool {
        turmoil::reverse_lookup(client.ip()).is_some_and(|host| {
            [access::HOST_NAME, operator::HOST_NAME].contains(&&*host)
                || init::HOSTS.contains(&&*host)
                || host.starts_with(persistent::HOST_NAME)
        })
    }
}

/// Returns the round-trip time from this process to an address.
type RoundTripFn = Arc<dyn Fn(&str) -> Duration + Send + Sync>;

pub(super) struct SimNetwork(AddressCache, RoundTripFn);

impl SimNetwork {
    /// Creates a network for a client that needs plain byte streams and is at the same site as the nodes.
    pub(super) fn without_latency() -> Self {
        Self(AddressCache::new(Arc::new(SimResolver)), Arc::new(|_| Duration::ZERO))
    }
}

/// Returns a dialer that resolves host names and has its own address cache, like a real process.
pub(super) fn dialer() -> Dialer {
    dialer_with_latency(Arc::new(|_| Duration::ZERO))
}

/// Like `dialer`, but connecting takes three round trips, as with TCP and TLS 1.2.
pub(super) fn dialer_with_latency(round_trip: RoundTripFn) -> Dialer {
    let hosts = AddressCache::new(Arc::new(SimResolver));
    Dialer::new(Arc::new(SimNetwork(hosts.clone(), round_trip))).with_hosts(hosts)
}

async fn connect_with_retry(to: SocketAddr, address: &str, round_trip: Duration) -> io::Result<Box<dyn ByteStream>> {
    let mut backoff = SYN_RETRY_DELAY;
    loop {
        while has_closed_ports(to.ip()) {
            tokio::time::sleep(backoff).await;
            backoff *= 2;
        }
        let connected = TcpStream::connect(to).await;
        if !round_trip.is_zero() {
            // turmoil delays only the first half of the first round trip.
            tokio::time::sleep(round_trip * if connected.is_ok() { 5 } else { 1 } / 2).await;
        }
        let refused = match connected {
            Ok(stream) => return SimStream::wrap(stream, to.ip()),
            Err(refused) => refused,
        };
        // turmoil also reports a lost SYN as a refused connection. If the address has a listener, a real client would
        // get no reply and its kernel would retransmit.
        if !LISTENING_ADDRESSES.with_borrow(|open| open.contains(address)) {
            return Err(refused);
        }
        tokio::time::sleep(backoff).await;
        backoff *= 2;
    }
}

impl Dial for SimNetwork {
    fn dial(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let (hosts, round_trip) = (self.0.clone(), self.1(&address));
        async move { hosts.connect(&address, |to| connect_with_retry(to, &address, round_trip)).await }.boxed()
    }

    /// Simulated traffic cannot be intercepted or modified, so it counts as encrypted.
    fn is_encrypted(&self) -> bool {
        true
    }

    fn encryption(&self) -> &'static str {
        "required"
    }
}
