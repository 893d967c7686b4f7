//! A TCP proxy in front of a node, with which a test can partition or delay its traffic.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::clock::Moment;

/// Size of the read buffer.
const CHUNK_BYTES: usize = 16 << 10;
const CHUNKS_IN_FLIGHT_MAX: usize = 64;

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
        let delay = round_trip / 2;
        tokio::try_join!(
            forward_bytes(downstream_read, upstream_write, delay, cut.clone()),
            forward_bytes(upstream_read, downstream_write, delay, cut)
        )?;
        io::Result::Ok(())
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

async fn forward_bytes(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    delay: Duration,
    mut cut: watch::Receiver<bool>,
) -> io::Result<()> {
    let (send, mut in_flight) = mpsc::channel::<(Moment, Vec<u8>)>(CHUNKS_IN_FLIGHT_MAX);
    let reading = async move {
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            let length = from.read(&mut chunk).await?;
            if send.send((Moment::now(), chunk[..length].to_vec())).await.is_err() || length == 0 {
                return Ok(());
            }
        }
    };
    let writing = async move {
        while let Some((read_at, chunk)) = in_flight.recv().await {
            sleep_if_nonzero(delay.saturating_sub(read_at.elapsed())).await;
            // Data that was read but not yet forwarded is lost when the proxy is cut.
            if cut.wait_for(|cut| !*cut).await.is_err() {
                break;
            }
            if chunk.is_empty() {
                return to.shutdown().await;
            }
            to.write_all(&chunk).await?;
        }
        Ok(())
    };
    tokio::try_join!(reading, writing).map(drop)
}

/// Unlike `sleep`, this does not wait for the next timer tick if the duration is zero.
async fn sleep_if_nonzero(duration: Duration) {
    if !duration.is_zero() {
        tokio::time::sleep(duration).await;
    }
}
