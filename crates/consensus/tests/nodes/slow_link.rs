//! A TCP proxy that delays or pauses the traffic to a node.

use std::net::SocketAddr;
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// True while the link is paused. Data in flight is delivered when it resumes.
pub(crate) type PauseSignal = watch::Receiver<bool>;

/// Starts a proxy to `target` that runs until the test ends, and returns its address. It adds `delay` in each
/// direction, and forwards nothing while `paused` is true.
pub(crate) async fn spawn_proxy(target: SocketAddr, delay: Duration, paused: PauseSignal) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((from, _)) = listener.accept().await {
            let Ok(to) = TcpStream::connect(target).await else { continue };
            // The kernel's timer for delayed acknowledgements runs on real time.
            from.set_nodelay(true).and(to.set_nodelay(true)).unwrap();
            let ((from_read, from_write), (to_read, to_write)) = (from.into_split(), to.into_split());
            spawn_relay(from_read, to_write, delay, paused.clone());
            spawn_relay(to_read, from_write, delay, paused.clone());
        }
    });
    address
}

fn spawn_relay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration, mut paused: PauseSignal) {
    let (send, mut in_flight) = mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
    tokio::spawn(async move {
        let mut bytes = vec![0; 1 << 16];
        while let Ok(read @ 1..) = from.read(&mut bytes).await {
            if send.send((deadline_after(delay), bytes[..read].to_vec())).is_err() {
                return;
            }
        }
    });
    tokio::spawn(async move {
        while let Some((due, bytes)) = in_flight.recv().await {
            sleep_until(due).await;
            // The link also resumes when the sender of `paused` is dropped.
            drop(paused.wait_for(|paused| !paused).await);
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
}
