//! A TCP proxy in front of a node, with which a test can partition or delay its traffic.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use leasehold_local_cluster::{Chunk, relay};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Listens on loopback and forwards traffic to and from one address. While cut, it behaves like a network that drops
/// every packet: connections stay open but carry no data.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    cut: watch::Sender<bool>,
    accept_task: JoinHandle<()>,
}

impl Proxy {
    /// Starts a proxy for `target` with no added latency.
    pub async fn start(target: String) -> io::Result<Self> {
        Self::start_with_latency(target, Duration::ZERO).await
    }

    /// Starts a proxy that adds `round_trip` of latency. Connecting takes one round trip, like a TCP handshake.
    pub async fn start_with_latency(target: String, round_trip: Duration) -> io::Result<Self> {
        Self::start_at((Ipv4Addr::LOCALHOST, 0).into(), target, round_trip).await
    }

    /// Like `start_with_latency`, but listens on the given address.
    pub async fn start_at(listen: SocketAddr, target: String, round_trip: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind(listen).await?;
        let address = listener.local_addr()?;
        let (cut, is_cut) = watch::channel(false);
        let accept_task = tokio::spawn(async move {
            while let Ok((downstream, _)) = listener.accept().await {
                tokio::spawn(proxy_connection(downstream, target.clone(), round_trip, is_cut.clone()));
            }
        });
        Ok(Self { address, cut, accept_task })
    }

    /// Returns the address that clients should connect to instead of the target.
    #[must_use]
    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// Stops forwarding in both directions.
    pub fn cut(&self) {
        self.cut.send_replace(true);
    }

    /// Resumes forwarding for new connections and resets those that were cut.
    pub fn heal(&self) {
        self.cut.send_replace(false);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

async fn proxy_connection(downstream: TcpStream, target: String, round_trip: Duration, cut: watch::Receiver<bool>) {
    let mut was_cut = cut.clone();
    let forwarding = async {
        sleep_if_nonzero(round_trip).await;
        // A connection accepted while the proxy is cut succeeds but receives no data.
        let upstream = TcpStream::connect(target).await?;
        downstream.set_nodelay(true)?;
        upstream.set_nodelay(true)?;
        let (downstream_read, downstream_write) = downstream.into_split();
        let (upstream_read, upstream_write) = upstream.into_split();
        let hold = |chunk| hold(chunk, round_trip / 2, cut.clone());
        tokio::try_join!(relay(downstream_read, upstream_write, hold), relay(upstream_read, downstream_write, hold))
    };
    let reset = async {
        // Close the connection once a cut is healed.
        if was_cut.wait_for(|cut| *cut).await.is_ok() {
            let _healed = was_cut.wait_for(|cut| !*cut).await;
        }
    };
    tokio::select! {
        _done = forwarding => {}
        () = reset => {}
    }
}

/// A chunk that a cut holds back is lost, because healing closes its connection.
async fn hold(chunk: Chunk, delay: Duration, mut cut: watch::Receiver<bool>) -> io::Result<Chunk> {
    sleep_if_nonzero(chunk.remaining(delay)).await;
    cut.wait_for(|cut| !*cut).await.map_err(io::Error::other)?;
    Ok(chunk)
}

/// Unlike `sleep`, this does not wait for the next timer tick if the duration is zero.
async fn sleep_if_nonzero(duration: Duration) {
    if !duration.is_zero() {
        tokio::time::sleep(duration).await;
    }
}
