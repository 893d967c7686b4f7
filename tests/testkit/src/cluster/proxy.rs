//! A TCP proxy in front of a node, which a test can cut, disconnect or slow down.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::clock::Moment;

/// Bytes that are carried at a time.
const CHUNK_BYTES: usize = 16 << 10;
const CHUNKS_IN_FLIGHT_MAX: usize = 64;

/// Listens on loopback and carries bytes to and from one address. Cut, it carries nothing and says nothing, as a
/// network does that loses every packet: connections stay open and are silent.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    cut: watch::Sender<bool>,
    /// Each open connection has a receiver, and ends at the next change.
    disconnect: watch::Sender<()>,
    accept_task: JoinHandle<()>,
}

impl Proxy {
    /// Begins to carry.
    pub async fn start(target: String) -> io::Result<Self> {
        Self::start_with_latency(target, Duration::ZERO).await
    }

    /// The same, with a round trip. Connecting takes one round trip, as TCP's handshake does.
    pub async fn start_with_latency(target: String, round_trip: Duration) -> io::Result<Self> {
        Self::start_at((Ipv4Addr::LOCALHOST, 0).into(), target, round_trip).await
    }

    /// The same, listening on a given address.
    pub async fn start_at(listen: SocketAddr, target: String, round_trip: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind(listen).await?;
        let address = listener.local_addr()?;
        let (cut, is_cut) = watch::channel(false);
        let disconnect = watch::Sender::new(());
        let disconnects = disconnect.clone();
        let accept_task = tokio::spawn(async move {
            while let Ok((downstream, _)) = listener.accept().await {
                tokio::spawn(proxy_connection(
                    downstream,
                    target.clone(),
                    round_trip,
                    is_cut.clone(),
                    disconnects.subscribe(),
                ));
            }
        });
        Ok(Self { address, cut, disconnect, accept_task })
    }

    /// Where the client connects instead.
    #[must_use]
    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// From now on nothing passes, in either direction.
    pub fn cut(&self) {
        self.cut.send_replace(true);
    }

    /// Connections from now on pass again; those that were cut are reset.
    pub fn heal(&self) {
        self.cut.send_replace(false);
    }

    /// Closes all open connections at both ends, and discards the bytes in flight. Returns how many there were.
    #[must_use]
    pub fn disconnect(&self) -> usize {
        let open = self.disconnect.receiver_count();
        self.disconnect.send_replace(());
        open
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

async fn proxy_connection(
    downstream: TcpStream,
    target: String,
    round_trip: Duration,
    cut: watch::Receiver<bool>,
    mut disconnect: watch::Receiver<()>,
) {
    let mut was_cut = cut.clone();
    let forwarding = async {
        sleep_if_nonzero(round_trip).await;
        // One that comes while the wire is cut hears nothing at all.
        let upstream = TcpStream::connect(target).await?;
        downstream.set_nodelay(true)?;
        upstream.set_nodelay(true)?;
        let (downstream_read, downstream_write) = downstream.into_split();
        let (upstream_read, upstream_write) = upstream.into_split();
        let delay = round_trip / 2;
        tokio::try_join!(
            forward(downstream_read, upstream_write, delay, cut.clone()),
            forward(upstream_read, downstream_write, delay, cut)
        )?;
        io::Result::Ok(())
    };
    let reset = async {
        // A wire that was cut and healed is another wire.
        if was_cut.wait_for(|cut| *cut).await.is_ok() {
            let _healed = was_cut.wait_for(|cut| !*cut).await;
        }
    };
    tokio::select! {
        _done = forwarding => {}
        () = reset => {}
        Ok(()) = disconnect.changed() => {}
    }
}

async fn forward(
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
            // What was read before a cut and not passed on is lost with it.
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
