//! A way to a node on which everything takes longer, or stops.

use std::net::SocketAddr;
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// Whether nothing arrives for now. What is on the way arrives later.
pub(crate) type PauseSignal = watch::Receiver<bool>;

/// Returns an address from which connections lead to `target`, until the end of the test. Each byte takes `delay`
/// longer in both directions. While the link is `held`, nothing passes.
pub(crate) async fn spawn_proxy(target: SocketAddr, delay: Duration, paused: PauseSignal) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((from, _)) = listener.accept().await {
            let Ok(to) = TcpStream::connect(target).await else { continue };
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
            // Once the sender of `held` is gone, the link goes on.
            drop(paused.wait_for(|paused| !paused).await);
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
}
