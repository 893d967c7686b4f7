//! The simulated network, as nodes and clients see it.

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

use super::names::SimResolver;
use super::{callers, operator};

/// The pause before a kernel sends the first message of a connection again. Each further one is twice as long.
const ASK_AGAIN: Duration = Duration::from_secs(1);

thread_local! {
    /// Where processes listen now, by the address that others dial. All hosts of a simulation run on one thread.
    static OPEN: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

struct Port {
    listener: TcpListener,
    address: String,
}

/// Binds a port of the current host, which has this name.
pub(super) async fn listen(host: &str, port: u16) -> io::Result<Listener> {
    let listener = TcpListener::bind(("0.0.0.0", port)).await?;
    let address = format!("{host}:{port}");
    OPEN.with_borrow_mut(|open| open.insert(address.clone()));
    Ok(Listener::new(Box::new(Port { listener, address })))
}

impl Drop for Port {
    fn drop(&mut self) {
        OPEN.with_borrow_mut(|open| open.remove(&self.address));
    }
}

impl Accept for Port {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>> {
        async {
            let (stream, address) = self.listener.accept().await?;
            Ok((Box::new(stream) as Box<dyn ByteStream>, address))
        }
        .boxed()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    fn proves_secret(&self, client: SocketAddr) -> bool {
        turmoil::reverse_lookup(client.ip()).is_some_and(|host| [callers::NAME, operator::NAME].contains(&&*host))
    }
}

/// The round trip from this process to an address.
type RoundTrip = Arc<dyn Fn(&str) -> Duration + Send + Sync>;

pub(super) struct Network(AddressCache, RoundTrip);

impl Network {
    /// For a client that needs plain byte streams, at the same site as the nodes.
    pub(super) fn local() -> Self {
        Self(AddressCache::new(Arc::new(SimResolver)), Arc::new(|_| Duration::ZERO))
    }
}

/// Dials hosts by their name, and remembers their addresses as one process does.
pub(super) fn dialer() -> Dialer {
    distant_dialer(Arc::new(|_| Duration::ZERO))
}

/// The same, and setting up a connection takes three round trips, as TCP and TLS 1.2 do.
pub(super) fn distant_dialer(round_trip: RoundTrip) -> Dialer {
    let hosts = AddressCache::new(Arc::new(SimResolver));
    Dialer::new(Arc::new(Network(hosts.clone(), round_trip))).with_hosts(hosts)
}

async fn open(to: SocketAddr, address: &str, round_trip: Duration) -> io::Result<Box<dyn ByteStream>> {
    let mut pause = ASK_AGAIN;
    loop {
        let connected = TcpStream::connect(to).await;
        if !round_trip.is_zero() {
            // turmoil delays only the first half of the first round trip.
            tokio::time::sleep(round_trip * if connected.is_ok() { 5 } else { 1 } / 2).await;
        }
        let refused = match connected {
            Ok(stream) => return Ok(Box::new(stream) as Box<dyn ByteStream>),
            Err(refused) => refused,
        };
        // The simulated network says so, too, of a message that it has lost. Nobody refuses where somebody listens, so
        // this one hears nothing, and its kernel asks again.
        if !OPEN.with_borrow(|open| open.contains(address)) {
            return Err(refused);
        }
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
}

impl Dial for Network {
    fn dial(&self, address: String) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let (hosts, round_trip) = (self.0.clone(), self.1(&address));
        async move { hosts.connect(&address, |to| open(to, &address, round_trip)).await }.boxed()
    }

    /// Nobody reads or writes between simulated hosts.
    fn is_encrypted(&self) -> bool {
        true
    }

    fn encryption(&self) -> &'static str {
        "required"
    }
}
