//! A client that goes before it has its answer does not get the lock.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use leasehold_consensus::Node;
use leasehold_state_machine::{Occupant, StateMachine};

use crate::resp::{Resp, Value, bulk, line, ok, start_and_connect};
use crate::server::{Server, Setup, acquire, eventually, soon};
use crate::slow_disk::SlowDisks;

/// Keeps the node from applying while it lives, because it holds the lock on the tables. Each task that needs the
/// tables then blocks a thread. So the tests that use this have more threads than a node has such tasks.
struct Held {
    release: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Held {
    /// Waits until the state is `so`, and begins then.
    fn hold_once(node: &Node, so: impl Fn(&StateMachine) -> bool + Send + 'static) -> Self {
        let (node, (release, released), (began, begun)) = (node.clone(), mpsc::channel(), mpsc::channel());
        let runtime = tokio::runtime::Handle::current();
        let thread = std::thread::spawn(move || {
            let _state = loop {
                let state = node.state();
                if so(&state) {
                    break state;
                }
                drop(state);
                std::thread::yield_now();
            };
            began.send(()).unwrap();
            // A worker that blocks on the state may be the one that polls the sockets. A new task wakes another worker.
            let is_released = |_| {
                drop(runtime.spawn(async {}));
                released.recv_timeout(Duration::from_millis(10)).is_ok()
            };
            assert!((0..3_000).any(is_released), "held for longer than a test takes");
        });
        begun.recv().unwrap();
        Self { release, thread }
    }

    fn end(self) {
        self.release.send(()).unwrap();
        self.thread.join().unwrap();
    }
}

/// A server whose disk can be paused, and a connection. A pause keeps commands from being applied, while the node still
/// answers `INFO`. [`Held`] would block that too, as soon as the applier waits for the state.
async fn start_on_a_slow_disk() -> (Server, Resp, SlowDisks) {
    let disk = SlowDisks::default();
    let server = Setup { storage: disk.of(1), ..Setup::default() }.start().await;
    let client = Resp::to(&server).await;
    (server, client, disk)
}

/// The next token, which counts the grants so far.
async fn token(server: &Server, name: &str) -> u64 {
    server.take(acquire(name, None)).await.token
}

fn is_free(server: &Server, name: &str) -> bool {
    server.node.state().occupant("default", name) == Occupant::Nobody
}

/// How many commands the node has read, with this one.
async fn commands(client: &mut Resp) -> u64 {
    let info = client.call("INFO stats").await.text();
    let count = info.lines().find_map(|line| line.strip_prefix("total_commands_processed:"));
    count.unwrap().parse().unwrap()
}

/// Waits until the node has read a command of another client.
async fn until_read(client: &mut Resp, before: u64) {
    let mut own = 1;
    while commands(client).await == before + own {
        own += 1;
        assert!(own < 100_000, "it was never read");
        tokio::task::yield_now().await;
    }
}

/// Sends an acquire, lets `go` end the connection before it is applied, and returns once it was applied and undone.
async fn acquire_and_go(server: &Server, disk: &SlowDisks, mut client: Resp, go: impl FnOnce(Resp)) {
    let before = token(server, "before").await;
    let mut other = Resp::to(server).await;
    let commands = commands(&mut other).await;
    disk.pause([1]);
    client.send(&line("SET k me NX PX 3600000")).await;
    until_read(&mut other, commands).await;
    go(client);
    disk.pause([]);
    let node = server.node.clone();
    // A grant and its cancel.
    eventually("granted and undone", || {
        let lost = node.state().lock("default", "k").and_then(|lock| lock.last_lost);
        lost.is_some() && is_free(server, "k")
    })
    .await;
    assert!(token(server, "after").await > before + 1, "it was granted in between");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_closes_in_the_middle_of_an_acquire_leaves_no_lock() {
    let (server, mut client, disk) = start_on_a_slow_disk().await;
    client.call("PING").await;
    acquire_and_go(&server, &disk, client, drop).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_is_reset_in_the_middle_of_an_acquire_leaves_no_lock() {
    let (server, mut client, disk) = start_on_a_slow_disk().await;
    client.call("PING").await;
    acquire_and_go(&server, &disk, client, |client| {
        client.stream.set_zero_linger().unwrap();
        drop(client);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_a_pipeline_that_breaks_only_what_was_not_told_is_undone() {
    let (server, mut client, disk) = start_on_a_slow_disk().await;
    assert_eq!(client.call("SET told me NX PX 3600000").await, ok());
    let token = server.get("told").await.holders[0].token;
    acquire_and_go(&server, &disk, client, drop).await;
    assert_eq!(server.get("told").await.holders[0].token, token);
}

/// Otherwise the lock could run out, and go to another client, before its holder hears of it.
#[tokio::test(flavor = "multi_thread", worker_threads = 16)]
async fn a_lock_is_told_of_while_the_next_command_waits() {
    let (server, mut client) = start_and_connect().await;
    for round in 0..1_000 {
        // Two commands about one lock are never under way together.
        let both = [format!("SET k{round} me NX PX 3600000"), format!("SET k{round} me PX 7200000")];
        client.send(&both.map(|command| line(&command)).concat()).await;
        let (second_waits, name) = (Arc::new(AtomicBool::new(false)), format!("k{round}"));
        let held = Held::hold_once(&server.node, {
            let second_waits = Arc::clone(&second_waits);
            move |state| {
                let Occupant::One(holding) = state.occupant("default", &name) else { return false };
                second_waits.store(holding.left_ms <= 3_600_000, Ordering::Relaxed);
                true
            }
        });
        assert_eq!(soon(client.reply()).await, ok());
        held.end();
        assert_eq!(soon(client.reply()).await, ok());
        if second_waits.load(Ordering::Relaxed) {
            return;
        }
    }
    panic!("the second one never waited");
}

/// The node reads ahead to see whether the client is still there. It must answer what it has read without waiting for
/// more.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn what_is_sent_while_a_lock_is_granted_is_answered_after_it() {
    let (_server, mut client) = start_and_connect().await;
    client.stream.set_nodelay(true).unwrap();
    for round in 0..300 {
        client.send(&line(&format!("SET k{round} me NX PX 3600000"))).await;
        // Sometimes the next request arrives in the middle.
        for _ in 0..round % 60 {
            tokio::task::yield_now().await;
        }
        client.send(&line("ECHO more")).await;
        assert_eq!(soon(client.reply()).await, ok());
        assert_eq!(soon(client.reply()).await, bulk("more"), "round {round}");
    }
}

#[tokio::test]
async fn a_client_that_has_its_answer_keeps_the_lock_when_it_goes() {
    let (server, mut client) = start_and_connect().await;
    assert_eq!(client.call("SET k me NX PX 3600000").await, ok());
    drop(client);
    let mut other = Resp::to(&server).await;
    assert_eq!(other.call("SET k you NX PX 60000").await, Value::Nil, "as with Redis");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_in_the_middle_of_an_acquire_is_bounded() {
    let (mut server, mut client, disk) = start_on_a_slow_disk().await;
    client.call("PING").await;
    let mut other = Resp::to(&server).await;
    let commands = commands(&mut other).await;
    disk.pause([1]);
    client.send(&line("SET k me NX PX 3600000")).await;
    until_read(&mut other, commands).await;
    server.stop.cancel();
    disk.pause([]);
    soon(server.stop_frontend()).await;
    let _answered_or_cut = tokio::time::timeout(Duration::from_secs(30), client.is_closed()).await.unwrap();
}
