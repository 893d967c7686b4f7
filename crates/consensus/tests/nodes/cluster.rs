//! An in-process test cluster that uses real sockets and files.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use leasehold_consensus::clock::{Clock, TimeSource, deadline_after};
use leasehold_consensus::{
    ApplyObserver, InitError, InitOutcome, Node, NodeOptions, Readiness, RestoreOptions, StartError, StopReason,
    SubmitError, Tuning,
};
use leasehold_platform::net::Dialer;
use leasehold_state_machine::{
    Acquire, Event, FencingToken, LEVEL_MAX, LeaseId, LeaseRequest, LockRequest, Mode, OpenSession, Operation, Outcome,
    Rejection, RequestId, StateMachine, Wait,
};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::slow_disk::SlowDisks;
use crate::slow_link::{self, PauseSignal};
use crate::virtual_time;

/// Timeout for any single operation in a test.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// Ignores all events.
#[derive(Default)]
pub(crate) struct Observer {
    pub(crate) without_subscribers: AtomicBool,
}

impl ApplyObserver for Observer {
    fn on_applied(&self, _: Vec<Event>, _: &StateMachine) {}
    fn has_subscribers(&self) -> bool {
        !self.without_subscribers.load(Ordering::Relaxed)
    }
    fn reset(&self, _: &StateMachine) {}
}

/// Offset of a skewed wall clock, in seconds. It is below the 30 days beyond which a clock is always ignored.
pub(crate) const SKEW_S: i64 = 25 * 24 * 60 * 60;

struct SkewedClock {
    base: Clock,
    skew_s: Arc<AtomicI64>,
}

impl TimeSource for SkewedClock {
    fn monotonic(&self) -> Duration {
        self.base.monotonic()
    }

    fn unix_time(&self) -> Duration {
        let (unix, skew_s) = (self.base.unix_time(), self.skew_s.load(Ordering::Relaxed));
        let skew = Duration::from_secs(skew_s.unsigned_abs());
        if skew_s < 0 { unix.saturating_sub(skew) } else { unix + skew }
    }
}

/// A cluster of nodes 1 to n, each of which may be running or stopped.
pub(crate) struct Cluster {
    pub(crate) temp_dirs: BTreeMap<u64, TempDir>,
    pub(crate) peers: BTreeMap<u64, String>,
    pub(crate) nodes: BTreeMap<u64, Node>,
    /// Overrides of the highest supported format level, by node.
    pub(crate) level_max: BTreeMap<u64, u32>,
    pub(crate) tuning: Tuning,
    /// Whether nodes started from now on may join as new members.
    pub(crate) allow_join: bool,
    /// Whether nodes started from now on have `bootstrap`.
    pub(crate) forms_by_itself: bool,
    /// Changes the options of the nodes that are started from now on.
    pub(crate) configure: Box<dyn Fn(&mut NodeOptions) + Send + Sync>,
    /// Shared by all nodes.
    pub(crate) observer: Arc<Observer>,
    clock_skews_s: BTreeMap<u64, Arc<AtomicI64>>,
    disks: SlowDisks,
    next_request: u64,
}

impl Cluster {
    pub(crate) async fn start(size: u64, tuning: Tuning) -> Self {
        Self::start_with_levels(size, tuning, &[]).await
    }

    /// Starts a cluster in which the listed nodes support only the given format levels.
    pub(crate) async fn start_with_levels(size: u64, tuning: Tuning, level_max: &[(u64, u32)]) -> Self {
        let mut listeners = BTreeMap::new();
        let mut peers = BTreeMap::new();
        for id in 1..=size {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            peers.insert(id, listener.local_addr().unwrap().to_string());
            listeners.insert(id, listener);
        }
        Self::bootstrap(listeners, peers, tuning, level_max, SlowDisks::default()).await
    }

    /// Starts a cluster whose disks the test can pause.
    pub(crate) async fn start_with_slow_disks(size: u64, tuning: Tuning, disks: &SlowDisks) -> Self {
        let (mut listeners, mut peers) = (BTreeMap::new(), BTreeMap::new());
        for id in 1..=size {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            peers.insert(id, listener.local_addr().unwrap().to_string());
            listeners.insert(id, listener);
        }
        Self::bootstrap(listeners, peers, tuning, &[], disks.clone()).await
    }

    /// Creates a cluster of stopped nodes with assigned ports and empty data directories.
    pub(crate) async fn new_stopped(size: u64) -> Self {
        let mut cluster = Self::start(size, Tuning::default()).await;
        cluster.wipe(1..=size).await;
        cluster
    }

    /// Stops these nodes, and gives them empty data directories.
    pub(crate) async fn wipe(&mut self, ids: impl IntoIterator<Item = u64>) {
        for id in ids {
            self.stop(id).await;
            self.replace_data_dir(id);
        }
    }

    /// Starts a cluster with a one-way latency of `delay` between nodes.
    pub(crate) async fn start_with_latency(size: u64, tuning: Tuning, delay: Duration) -> Self {
        Self::start_with_slow_links(size, tuning, delay, watch::Sender::default().subscribe()).await
    }

    /// Like `start_with_latency`, but nothing is delivered while `paused` is true.
    pub(crate) async fn start_with_slow_links(size: u64, tuning: Tuning, delay: Duration, paused: PauseSignal) -> Self {
        let (mut listeners, mut peers) = (BTreeMap::new(), BTreeMap::new());
        for id in 1..=size {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let link = slow_link::spawn_proxy(listener.local_addr().unwrap(), delay, paused.clone());
            peers.insert(id, link.await.to_string());
            listeners.insert(id, listener);
        }
        Self::bootstrap(listeners, peers, tuning, &[], SlowDisks::default()).await
    }

    async fn bootstrap(
        listeners: BTreeMap<u64, TcpListener>,
        peers: BTreeMap<u64, String>,
        tuning: Tuning,
        level_max: &[(u64, u32)],
        disks: SlowDisks,
    ) -> Self {
        let temp_dirs = peers.keys().map(|id| (*id, TempDir::new().unwrap())).collect();
        let level_max = level_max.iter().copied().collect();
        let (nodes, clock_skews_s) = (BTreeMap::new(), BTreeMap::new());
        let mut cluster = Self {
            temp_dirs,
            peers,
            nodes,
            level_max,
            tuning,
            allow_join: false,
            forms_by_itself: true,
            configure: Box::new(|_| {}),
            observer: Arc::default(),
            clock_skews_s,
            disks,
            next_request: 1,
        };
        for (id, listener) in listeners {
            cluster.launch(id, listener).await.unwrap();
        }
        cluster
    }

    /// Sets a node's wall clock this many seconds ahead of the test's, whether or not the node is running.
    pub(crate) fn skew_clock(&mut self, id: u64, skew_s: i64) {
        self.clock_skews_s.entry(id).or_default().store(skew_s, Ordering::Relaxed);
    }

    /// Waits until every node has a reading of all other clocks. With only two readings a node trusts the later clock,
    /// so it needs the third to outvote a skewed one. A probe sent before a peer has started is not repeated for a
    /// second.
    pub(crate) async fn wait_for_clock_samples(&self) {
        for node in self.nodes.values() {
            let probed = async {
                while node.metrics().await.link_stats.round_trips.len() + 1 < self.nodes.len() {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            tokio::time::timeout(TIMEOUT, probed).await.expect("all peers respond to a probe");
            // The first reading of a clock that is ahead invalidates the others. Taking a backup waits until they are
            // refreshed.
            node.backup(deadline_after(TIMEOUT)).await.unwrap();
        }
    }

    /// Acquires a lock, and asserts that its token and the term follow the test's clock and not a skewed clock.
    pub(crate) async fn acquire_and_check_clock(&mut self, via: u64, name: &str) -> FencingToken {
        let token = self.acquire(via, name).await;
        let now_s = virtual_time::clock().await.unix_time().as_secs();
        let is_now = |unix_s: u64| unix_s.abs_diff(now_s) < SKEW_S.unsigned_abs() / 2;
        assert!(is_now(token.0 >> 20), "{name}: token time is {}, now is {now_s}", token.0 >> 20);
        // The term of a cluster's first leader contains no timestamp.
        let term_s = (self.nodes[&via].state().last_applied().unwrap().leader.term >> 20) / 1_000;
        assert!(term_s == 0 || is_now(term_s), "{name}: term time is {term_s}, now is {now_s}");
        token
    }

    pub(crate) async fn transfer_leader(&self, to: u64) {
        let deadline = deadline_after(TIMEOUT);
        // On a busy machine, another node may win the election.
        while let Err(error) = self.nodes[&to].transfer_leader(Some(to), deadline).await {
            assert!(deadline_after(Duration::ZERO) < deadline, "node {to} is not leader: {error}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub(crate) fn data_dir(&self, id: u64) -> PathBuf {
        self.temp_dirs[&id].path().join("data")
    }

    /// Starts a node that is not yet a member.
    pub(crate) async fn add_node(&mut self, id: u64) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        self.peers.insert(id, listener.local_addr().unwrap().to_string());
        self.temp_dirs.insert(id, TempDir::new().unwrap());
        self.launch(id, listener).await.unwrap();
    }

    /// Waits until a stopped node's data directory is unlocked. In production, that happens when the process exits.
    /// Here it happens when the node's last task is dropped, which can be a moment after its shutdown.
    async fn wait_for_dir_unlock(&self, id: u64) {
        let unlocked = async {
            while std::fs::File::open(self.data_dir(id).join("lock")).is_ok_and(|file| file.try_lock().is_err()) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, unlocked).await.expect("a stopped node unlocks its data directory");
    }

    pub(crate) async fn launch(&mut self, id: u64, listener: TcpListener) -> Result<(), StartError> {
        let base = virtual_time::clock().await;
        if !self.nodes.contains_key(&id) {
            self.wait_for_dir_unlock(id).await;
        }
        let clock = SkewedClock { base, skew_s: Arc::clone(self.clock_skews_s.entry(id).or_default()) };
        let mut options = NodeOptions {
            node_id: id,
            data_dir: self.data_dir(id),
            peer_address: self.peers[&id].clone(),
            client_address: String::new(),
            peers: self.peers.clone(),
            bootstrap: self.forms_by_itself,
            join: self.allow_join,
            level_max: self.level_max.get(&id).copied().unwrap_or(LEVEL_MAX),
            rehearse_from: None,
            bootstrap_requires_tokens: false,
            cluster_size_file: None,
            leader_priority: 0,
            tuning: self.tuning.clone(),
            clock: Clock::new(Arc::new(clock)),
            storage: self.disks.storage_for(id),
            dialer: Dialer::tcp(),
        };
        (self.configure)(&mut options);
        let node = Node::start(options, listener, self.observer.clone()).await?;
        self.nodes.insert(id, node);
        Ok(())
    }

    pub(crate) async fn try_restart(&mut self, id: u64) -> Result<(), StartError> {
        // The port is reserved for this node within the test, so retry until the old listener has closed.
        let listener = loop {
            match TcpListener::bind(&self.peers[&id]).await {
                Ok(listener) => break listener,
                Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => tokio::task::yield_now().await,
                Err(error) => panic!("{error}"),
            }
        };
        self.launch(id, listener).await
    }

    /// Assigns a new port to a stopped node.
    pub(crate) async fn assign_new_address(&mut self, id: u64) -> TcpListener {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        self.peers.insert(id, listener.local_addr().unwrap().to_string());
        listener
    }

    /// Stops all nodes, restarts them on new ports, and waits until they are ready.
    pub(crate) async fn restart_all_at_new_addresses(&mut self) {
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        let mut listeners = Vec::new();
        for id in &ids {
            self.stop(*id).await;
            listeners.push((*id, self.assign_new_address(*id).await));
        }
        for (id, listener) in listeners {
            self.launch(id, listener).await.unwrap();
        }
        for id in ids {
            self.wait_until_ready(id).await;
        }
    }

    pub(crate) async fn restart(&mut self, id: u64) {
        self.try_restart(id).await.unwrap();
    }

    /// Starts the stopped nodes without `bootstrap`.
    pub(crate) async fn start_all_for_init(&mut self) {
        self.forms_by_itself = false;
        let stopped: Vec<u64> = self.peers.keys().copied().filter(|id| !self.nodes.contains_key(id)).collect();
        for id in stopped {
            self.restart(id).await;
        }
    }

    pub(crate) async fn try_init(&self, via: u64, restore: Option<RestoreOptions>) -> Result<InitOutcome, InitError> {
        self.nodes[&via].init(restore, deadline_after(TIMEOUT)).await
    }

    /// Retries while a node is unreachable, as `leasehold cluster init` does.
    pub(crate) async fn init(&self, via: u64, restore: Option<RestoreOptions>) -> Result<InitOutcome, InitError> {
        let deadline = deadline_after(TIMEOUT);
        loop {
            match self.try_init(via, restore.clone()).await {
                Err(InitError::Unavailable(_)) if deadline_after(Duration::ZERO) < deadline => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                result => return result,
            }
        }
    }

    /// Starts the stopped nodes, which must be empty, and restores a cluster through node 1.
    pub(crate) async fn restore(&mut self, restore: RestoreOptions) {
        self.start_all_for_init().await;
        assert!(self.init(1, Some(restore)).await.unwrap().is_changed);
    }

    pub(crate) async fn assert_rejected(&self, via: u64, restore: RestoreOptions, expected: &str) {
        let result = self.init(via, Some(restore)).await;
        assert!(matches!(&result, Err(InitError::Rejected(why)) if why.contains(expected)), "{result:?}");
    }

    pub(crate) async fn stop(&mut self, id: u64) {
        let node = self.nodes.remove(&id).unwrap();
        node.shutdown().await;
        assert_eq!(node.wait_for_stop().await, StopReason::Shutdown);
    }

    /// Waits for a node to stop by itself, shuts it down, and returns the stop reason.
    pub(crate) async fn wait_for_stop(&mut self, id: u64) -> StopReason {
        let node = self.nodes.remove(&id).unwrap();
        let reason = tokio::time::timeout(TIMEOUT, node.wait_for_stop()).await;
        let reason = reason.unwrap_or_else(|_| panic!("node {id} did not stop: {:?}", node.readiness()));
        node.shutdown().await;
        reason
    }

    pub(crate) async fn wait_for_leader(&self) -> u64 {
        let node = self.nodes.values().next().unwrap();
        let mut leader_watch = node.watch_leader();
        let leader = tokio::time::timeout(TIMEOUT, leader_watch.wait_for(Option::is_some)).await;
        leader.expect("no leader in time").unwrap().unwrap()
    }

    pub(crate) fn acquire_operation(&mut self, name: &str) -> Operation {
        let counter = self.next_request;
        self.next_request += 1;
        Operation::Acquire(Acquire {
            request: RequestId { client: 7, counter },
            attempt: 1,
            lowest_unanswered: counter,
            namespace: "default".into(),
            locks: vec![LockRequest { name: name.into(), mode: Mode::Exclusive }],
            owner: "test".into(),
            metadata: String::new(),
            lease: LeaseRequest::Dedicated { ttl_ms: 600_000 },
            wait: Wait::Try,
            ..Acquire::default()
        })
    }

    pub(crate) async fn submit(&self, via: u64, operation: Operation) -> Result<Outcome, SubmitError> {
        self.nodes[&via].submit(operation, deadline_after(TIMEOUT)).await
    }

    /// Acquires a lock through the given node. Retries while the first leader has not yet bootstrapped the cluster.
    pub(crate) async fn acquire(&mut self, via: u64, name: &str) -> FencingToken {
        loop {
            let operation = self.acquire_operation(name);
            match self.submit(via, operation).await.unwrap() {
                Outcome::Granted(granted) => return granted.grants[0].token,
                // The only way to detect the bootstrap is to send another request.
                Outcome::Rejected(Rejection::NotBootstrapped) => tokio::time::sleep(Duration::from_millis(5)).await,
                other => panic!("{name} was not granted: {other:?}"),
            }
        }
    }

    pub(crate) async fn wait_until_ready(&self, id: u64) {
        let ready = async {
            while self.nodes[&id].readiness() != Readiness::Ready {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let describe = || format!("node {id}: {:?}", self.nodes[&id].readiness());
        tokio::time::timeout(TIMEOUT, ready).await.unwrap_or_else(|_| panic!("{}", describe()));
    }

    /// A ready node may not have tested its links yet.
    pub(crate) async fn wait_for_tolerance(&self, via: u64, failures: u32) {
        let reached = async {
            while self.nodes[&via].status().await.failures_tolerated != Some(failures) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, reached).await.expect("the cluster should become healthy");
    }

    /// Waits until the node is not ready for a reason that contains `expected`.
    pub(crate) async fn wait_for_unready_reason(&self, id: u64, expected: &str) {
        let reported = async {
            let has_reason = |readiness| match readiness {
                Readiness::NotReady(reason) | Readiness::NoNewGrants(reason) | Readiness::Unavailable(reason) => {
                    reason.contains(expected)
                }
                Readiness::Ready => false,
            };
            while !has_reason(self.nodes[&id].readiness()) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let last = || format!("node {id}: {:?}", self.nodes[&id].readiness());
        tokio::time::timeout(TIMEOUT, reported).await.unwrap_or_else(|_| panic!("{}", last()));
    }

    /// Waits until the node's status reports a problem that contains `expected`.
    pub(crate) async fn wait_for_problem(&self, id: u64, expected: &str) {
        let mut problem = None::<String>;
        let reported = async {
            while !problem.as_ref().is_some_and(|problem| problem.contains(expected)) {
                tokio::time::sleep(Duration::from_millis(5)).await;
                problem = self.nodes[&id].status().await.problem;
            }
        };
        let result = tokio::time::timeout(TIMEOUT, reported).await;
        assert!(result.is_ok(), "node {id} reports {problem:?} instead of {expected:?}");
    }

    /// Gives the node an empty data directory, and returns the old one.
    pub(crate) fn replace_data_dir(&mut self, id: u64) -> TempDir {
        self.temp_dirs.insert(id, TempDir::new().unwrap()).unwrap()
    }

    /// Waits until all running nodes have reached the highest index that any of them has applied.
    pub(crate) async fn wait_for_catch_up(&self) {
        let highest = self.nodes.values().map(applied_index).max().unwrap();
        let all = async {
            for node in self.nodes.values() {
                node.watch_applied().wait_for(|index| *index >= highest).await.expect("the node stopped");
            }
        };
        tokio::time::timeout(Duration::from_secs(30), all).await.expect("all nodes catch up within 30 s");
    }
}

pub(crate) fn open_session() -> Operation {
    Operation::OpenSession(OpenSession {
        session: LeaseId(1 << 100),
        namespace: "default".into(),
        ttl_ms: 60_000,
        owner: "test".into(),
        metadata: String::new(),
    })
}

pub(crate) fn applied_index(node: &Node) -> u64 {
    node.state().last_applied().map_or(0, |entry| entry.index)
}

pub(crate) fn is_held_with_token(node: &Node, name: &str, token: FencingToken) -> bool {
    let lock = node.state().get_lock("default", name);
    lock.is_some_and(|lock| lock.holders.iter().any(|holder| holder.token == token))
}
