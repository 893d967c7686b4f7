//! A client that disconnects before it receives the reply must not keep the lock.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use leasehold_consensus::Node;
use leasehold_state_machine::{HolderSummary, StateMachine};

use crate::resp::{RespClient, Value, bulk, encode_line, ok, start_and_connect};
use crate::server::{Server, ServerConfig, acquire_request, eventually, with_timeout};
use crate::slow_disk::SlowDisks;

/// Prevents the node from applying entries by holding the lock on its state. Every task that needs the state then
/// blocks a worker thread, so a test must have more worker threads than the node has such tasks.
struct ApplyBlocker {
    unblock_tx: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl ApplyBlocker {
    /// Waits until the state satisfies `condition`, then starts blocking.
    fn block_when(node: &Node, condition: impl Fn(&StateMachine) -> bool + Send + 'static) -> Self {
        let (node, (unblock_tx, unblock_rx), (blocked_tx, blocked_rx)) =
            (node.clone(), mpsc::channel(), mpsc::channel());
        let runtime = tokio::runtime::Handle::current();
        let thread = std::thread::spawn(move || {
            let _state = loop {
                let state = node.state();
                if condition(&state) {
                    break state;
                }
                drop(state);
                std::thread::yield_now();
            };
            blocked_tx.send(()).unwrap();
            // A worker that blocks on the state may be the one that polls the sockets. Spawning a task wakes another
            // worker.
            let is_unblocked = |_| {
                drop(runtime.spawn(async {}));
                unblock_rx.recv_timeout(Duration::from_millis(10)).is_ok()
            };
            assert!((0..3_000).any(is_unblocked), "the lock was never released");
        });
        blocked_rx.recv().unwrap();
        Self { unblock_tx, thread }
    }

    fn unblock(self) {
        self.unblock_tx.send(()).unwrap();
        self.thread.join().unwrap();
    }
}

/// Starts a server whose disk can be paused, and connects to it. A pause keeps commands from being applied while the
/// node still replies to `INFO`. [`ApplyBlocker`] cannot be used for this: once the apply task waits for the state
/// lock, `INFO` blocks too.
async fn start_with_slow_disk() -> (Server, RespClient, SlowDisks) {
    let disk = SlowDisks::default();
    let server = ServerConfig { disks: disk.clone(), ..ServerConfig::default() }.start().await;
    let client = RespClient::connect_to(&server).await;
    (server, client, disk)
}

/// Acquires a lock and returns its fencing token, which reflects the number of grants so far.
async fn acquire_token(server: &Server, name: &str) -> u64 {
    server.acquire_now(acquire_request(name, None)).await.token
}

fn is_free(server: &Server, name: &str) -> bool {
    server.node.state().holder_summary("default", name) == HolderSummary::Free
}

/// Returns the number of commands that the node has read, including the `INFO` that this function sends.
async fn commands_processed(client: &mut RespClient) -> u64 {
    let info = client.call("INFO stats").await.expect_text();
    let count = info.lines().find_map(|line| line.strip_prefix("total_commands_processed:"));
    count.unwrap().parse().unwrap()
}

/// Waits until the node has read a command from another client. `before` is the last result of `commands_processed`.
async fn wait_until_command_read(client: &mut RespClient, before: u64) {
    let mut own_commands = 1;
    while commands_processed(client).await == before + own_commands {
        own_commands += 1;
        assert!(own_commands < 100_000, "the command was never read");
        tokio::task::yield_now().await;
    }
}

/// Sends an acquire and calls `disconnect` before it is applied. Returns once the acquire has been applied and undone.
async fn acquire_and_disconnect(
    server: &Server,
    disk: &SlowDisks,
    mut client: RespClient,
    disconnect: impl FnOnce(RespClient),
) {
    let before = acquire_token(server, "before").await;
    let mut other = RespClient::connect_to(server).await;
    let commands = commands_processed(&mut other).await;
    disk.pause([1]);
    client.send(&encode_line("SET k me NX PX 3600000")).await;
    wait_until_command_read(&mut other, commands).await;
    disconnect(client);
    disk.pause([]);
    let node = server.node.clone();
    // Wait for the grant and its cancellation.
    eventually("granted and undone", || {
        let lost = node.state().get_lock("default", "k").and_then(|lock| lock.last_lost);
        lost.is_some() && is_free(server, "k")
    })
    .await;
    assert!(acquire_token(server, "after").await > before + 1, "a grant was made meanwhile");
}

#[tokio::test]
async fn close_during_acquire_undoes_grant() {
    let (server, mut client, disk) = start_with_slow_disk().await;
    client.call("PING").await;
    acquire_and_disconnect(&server, &disk, client, drop).await;
}

#[tokio::test]
async fn reset_during_acquire_undoes_grant() {
    let (server, mut client, disk) = start_with_slow_disk().await;
    client.call("PING").await;
    acquire_and_disconnect(&server, &disk, client, |client| {
        client.stream.set_zero_linger().unwrap();
        drop(client);
    })
    .await;
}

#[tokio::test]
async fn disconnect_undoes_only_unacknowledged_grants() {
    let (server, mut client, disk) = start_with_slow_disk().await;
    assert_eq!(client.call("SET told me NX PX 3600000").await, ok());
    let token = server.get_lock("told").await.holders[0].token;
    acquire_and_disconnect(&server, &disk, client, drop).await;
    assert_eq!(server.get_lock("told").await.holders[0].token, token);
}

/// If the reply stayed buffered, the lock could expire and pass to another client before its holder received the reply.
/// Needs real time, because it blocks threads.
#[tokio::test(flavor = "multi_thread", worker_threads = 16)]
async fn grant_reply_is_flushed_while_next_command_waits() {
    let (server, mut client) = start_and_connect().await;
    for round in 0..1_000 {
        // Two commands on the same lock never run concurrently.
        let both = [format!("SET k{round} me NX PX 3600000"), format!("SET k{round} me PX 7200000")];
        client.send(&both.map(|command| encode_line(&command)).concat()).await;
        let (second_waits, name) = (Arc::new(AtomicBool::new(false)), format!("k{round}"));
        let blocker = ApplyBlocker::block_when(&server.node, {
            let second_waits = Arc::clone(&second_waits);
            move |state| {
                let HolderSummary::Exclusive(holder) = state.holder_summary("default", &name) else { return false };
                second_waits.store(holder.left_ms <= 3_600_000, Ordering::Relaxed);
                true
            }
        });
        assert_eq!(with_timeout(client.read_reply()).await, ok());
        blocker.unblock();
        assert_eq!(with_timeout(client.read_reply()).await, ok());
        if second_waits.load(Ordering::Relaxed) {
            return;
        }
    }
    panic!("the second one never waited");
}

/// The node reads ahead to check whether the client is still connected. It must handle the requests that it read
/// without waiting for more input.
#[tokio::test]
async fn command_sent_during_acquire_gets_reply_in_order() {
    let (_server, mut client) = start_and_connect().await;
    for round in 0..300 {
        client.send(&encode_line(&format!("SET k{round} me NX PX 3600000"))).await;
        // Vary the delay, so that the next request sometimes arrives during the acquire.
        for _ in 0..round % 60 {
            tokio::task::yield_now().await;
        }
        client.send(&encode_line("ECHO more")).await;
        assert_eq!(with_timeout(client.read_reply()).await, ok());
        assert_eq!(with_timeout(client.read_reply()).await, bulk("more"), "round {round}");
    }
}

#[tokio::test]
async fn disconnect_after_reply_keeps_lock() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("SET k me NX PX 3600000").await, ok());
    drop(client);
    let mut other = RespClient::connect_to(&server).await;
    assert_eq!(other.call("SET k you NX PX 60000").await, Value::Nil, "as with Redis");
}

#[tokio::test]
async fn shutdown_during_acquire_does_not_hang() {
    let (mut server, mut client, disk) = start_with_slow_disk().await;
    client.call("PING").await;
    let mut other = RespClient::connect_to(&server).await;
    let commands = commands_processed(&mut other).await;
    disk.pause([1]);
    client.send(&encode_line("SET k me NX PX 3600000")).await;
    wait_until_command_read(&mut other, commands).await;
    server.stop.cancel();
    disk.pause([]);
    with_timeout(server.stop_frontend()).await;
    let _replied_or_closed = tokio::time::timeout(Duration::from_secs(30), client.is_closed()).await.unwrap();
}
