//! Scripted fake nodes. The test receives each operation and chooses the response.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod node;
mod status;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use leasehold_client::clock::{Clock, TimeSource};
use leasehold_client::{Client, ClientOptions, Guard, SessionId};
use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::cluster_service_server::ClusterServiceServer;
use leasehold_proto::v1::lock_service_server::LockServiceServer;
use leasehold_proto::v1::operation::Operation;
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::Status;

/// Long enough for a busy machine. A test that reaches this timeout fails.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

type ReplySender = mpsc::Sender<Result<v1::ConnectResponse, Status>>;

/// A set of fake nodes, and the operations that they receive, in order of arrival.
pub(crate) struct FakeCluster {
    pub(crate) endpoints: Vec<String>,
    mute_flags: Vec<Arc<AtomicBool>>,
    /// The status response of each node.
    pub(crate) cluster_status: Vec<Arc<Mutex<v1::StatusResponse>>>,
    calls: mpsc::UnboundedReceiver<ReceivedCall>,
    state: Arc<FakeState>,
}

/// The state behind the automatic replies, which let a test handle only the operations that it cares about.
#[derive(Default, Debug)]
struct FakeState {
    /// Whether automatic replies to session operations are disabled.
    auto_replies_disabled: AtomicBool,
    /// The grants that the test has issued and not yet ended.
    grants: Mutex<Vec<v1::Grant>>,
    watches: Mutex<VecDeque<ActiveWatch>>,
    watch_added: Notify,
    /// The nodes that respond to pings with an error.
    ping_errors: Mutex<BTreeMap<usize, v1::Error>>,
    /// The number of pings that all nodes have handled.
    ping_count: watch::Sender<usize>,
    /// The number of operations of any kind that all nodes have received.
    operation_count: AtomicUsize,
    /// If `None`, the nodes report no role.
    leader: Mutex<Option<usize>>,
}

impl FakeState {
    fn is_leader(&self, node: usize) -> Option<bool> {
        self.leader.lock().unwrap().map(|leader| leader == node)
    }

    fn take_watch(&self) -> Option<ActiveWatch> {
        self.watches.lock().unwrap().pop_front()
    }
}

#[derive(Debug)]
pub(crate) struct ActiveWatch {
    pub(crate) request: v1::WatchRequest,
    pub(crate) node: usize,
    id: u64,
    reply_tx: ReplySender,
}

impl ActiveWatch {
    async fn send(&self, answer: Answer) {
        let answers = vec![v1::Answer { id: self.id, answer: Some(answer) }];
        // The client may have disconnected.
        let _ = self.reply_tx.send(Ok(v1::ConnectResponse { answers, leader: None })).await;
    }

    /// Sends the first message of a watch.
    pub(crate) async fn send_start(&self, from: u64) {
        let from = Some(v1::Revision { index: from, ordinal: 0 });
        self.send(Answer::Watch(v1::WatchResponse { from, ..Default::default() })).await;
    }

    pub(crate) async fn send_event(&self, index: u64, event: v1::WatchEvent) {
        self.send_events(index, [event]).await;
    }

    /// Sends several events with one revision, as for a change that affects several locks.
    pub(crate) async fn send_events<const N: usize>(&self, index: u64, events: [v1::WatchEvent; N]) {
        let revision = Some(v1::Revision { index, ordinal: 0 });
        let events = events.map(|event| v1::WatchEvent { revision, ..event }).into();
        self.send(Answer::Watch(v1::WatchResponse { events, ..Default::default() })).await;
    }

    pub(crate) async fn fail(&self, code: tonic::Code, reason: &str) {
        self.send(Answer::Error(wire_error(code, reason))).await;
    }

    pub(crate) async fn break_stream(&self) {
        let _ = self.reply_tx.send(Err(Status::unavailable("broken by the test"))).await;
    }
}

/// An operation that a node received.
#[derive(Debug)]
pub(crate) struct ReceivedCall {
    pub(crate) node: usize,
    pub(crate) operation: Operation,
    pub(crate) timeout_ms: u64,
    /// The stream's access token, if any.
    pub(crate) access_token: Option<String>,
    id: u64,
    reply_tx: ReplySender,
    state: Arc<FakeState>,
}

impl FakeCluster {
    pub(crate) async fn start_with_client(nodes: usize) -> (Self, Client) {
        let cluster = Self::start(nodes).await;
        let client = Client::connect(cluster.options()).await.unwrap();
        (cluster, client)
    }

    /// Acquires a lock under the client's default session, replying with a grant for `token`.
    pub(crate) async fn acquire_guard(&mut self, client: &Client, name: &str, token: u64) -> Guard {
        let acquiring = tokio::spawn(client.lock(name).acquire());
        let (_, call) = self.next_acquire().await;
        call.reply_granted(token, 30_000, false).await;
        acquiring.await.unwrap().unwrap()
    }

    /// Acquires a lock under a session that another client opened.
    pub(crate) async fn acquire_guard_in_attached_session(&mut self, client: &Client) -> Guard {
        let (client_clone, id) = (client.clone(), SessionId::random());
        let attaching = tokio::spawn(async move { client_clone.attach_session(id).await });
        self.next_renew().await.1.reply_renewed(30_000).await;
        let session = attaching.await.unwrap().unwrap();
        let acquiring = tokio::spawn(session.lock("a").acquire());
        self.next_acquire().await.1.reply_granted(1, 30_000, false).await;
        acquiring.await.unwrap().unwrap()
    }

    pub(crate) async fn start(nodes: usize) -> Self {
        let (calls_tx, calls) = mpsc::unbounded_channel();
        let state = Arc::new(FakeState::default());
        let mut cluster = Self {
            endpoints: Vec::new(),
            mute_flags: Vec::new(),
            cluster_status: Vec::new(),
            calls,
            state: state.clone(),
        };
        for index in 0..nodes {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            cluster.endpoints.push(listener.local_addr().unwrap().to_string());
            let is_muted = Arc::new(AtomicBool::new(false));
            cluster.mute_flags.push(is_muted.clone());
            let cluster_status: Arc<Mutex<v1::StatusResponse>> = Arc::default();
            cluster.cluster_status.push(cluster_status.clone());
            let (calls_tx, state) = (calls_tx.clone(), state.clone());
            let service = LockServiceServer::new(node::FakeNode {
                index,
                is_muted,
                cluster_status: cluster_status.clone(),
                calls_tx,
                state,
            });
            let serving = tonic::transport::Server::builder()
                .add_service(service)
                .add_service(ClusterServiceServer::new(status::FakeClusterService(cluster_status)))
                .serve_with_incoming(TcpListenerStream::new(listener));
            tokio::spawn(serving);
        }
        cluster
    }

    pub(crate) fn options(&self) -> ClientOptions {
        ClientOptions { owner: "test".to_owned(), ..ClientOptions::new(self.endpoints.clone()) }
    }

    /// Makes this node unresponsive. It silently discards all further operations.
    pub(crate) fn mute_node(&self, node: usize) {
        self.mute_flags[node].store(true, Ordering::Relaxed);
    }

    pub(crate) fn fail_pings(&self, node: usize, code: tonic::Code, reason: &str) {
        self.state.ping_errors.lock().unwrap().insert(node, wire_error(code, reason));
    }

    pub(crate) fn set_leader(&self, node: usize) {
        *self.state.leader.lock().unwrap() = Some(node);
    }

    pub(crate) fn operation_count(&self) -> usize {
        self.state.operation_count.load(Ordering::Relaxed)
    }

    pub(crate) async fn wait_for_pings(&self, total: usize) {
        let mut count = self.state.ping_count.subscribe();
        timeout(TEST_TIMEOUT, count.wait_for(|count| *count >= total)).await.expect("no ping in time").unwrap();
    }

    /// Makes the test responsible for replying to session operations too: open, get, watch and close.
    pub(crate) fn disable_auto_replies(&self) {
        self.state.auto_replies_disabled.store(true, Ordering::Relaxed);
    }

    /// Returns the next watch that a node accepted automatically.
    pub(crate) async fn next_watch(&self) -> ActiveWatch {
        let found = async {
            loop {
                let more = self.state.watch_added.notified();
                if let Some(watch) = self.state.take_watch() {
                    return watch;
                }
                more.await;
            }
        };
        timeout(TEST_TIMEOUT, found).await.expect("no watch in time")
    }

    /// Ends a grant without sending an event. Subsequent reads no longer include it.
    pub(crate) fn end_grant(&self, token: u64) {
        self.state.grants.lock().unwrap().retain(|grant| grant.token != token);
    }

    /// Returns the next operation that a node received. Pings get an automatic reply and are skipped.
    pub(crate) async fn next_call(&mut self) -> ReceivedCall {
        timeout(TEST_TIMEOUT, self.calls.recv()).await.expect("no operation in time").expect("the nodes stopped")
    }

    /// Returns the next operation that is not a renewal. Preceding renewals get a successful reply.
    pub(crate) async fn next_skipping_renewals(&mut self) -> ReceivedCall {
        loop {
            let call = self.next_call().await;
            match &call.operation {
                Operation::Renew(_) => call.reply_renewed(30_000).await,
                _ => return call,
            }
        }
    }

    /// Returns the next operation that is not a renewal, and panics if `matcher` rejects it. Preceding renewals get a
    /// successful reply.
    pub(crate) async fn next_matching_call<T>(
        &mut self,
        matcher: impl Fn(&Operation) -> Option<T>,
    ) -> (T, ReceivedCall) {
        let call = self.next_skipping_renewals().await;
        match matcher(&call.operation) {
            Some(found) => (found, call),
            None => panic!("unexpected operation: {:?}", call.operation),
        }
    }

    pub(crate) async fn next_acquire(&mut self) -> (v1::AcquireRequest, ReceivedCall) {
        let call = self.next_skipping_renewals().await;
        match &call.operation {
            Operation::Acquire(acquire) => (acquire.clone(), call),
            other => panic!("expected an acquire: {other:?}"),
        }
    }

    pub(crate) async fn next_cancel(&mut self) -> (v1::CancelAcquireRequest, ReceivedCall) {
        let call = self.next_skipping_renewals().await;
        match &call.operation {
            Operation::Cancel(cancel) => (*cancel, call),
            other => panic!("expected a cancel: {other:?}"),
        }
    }

    /// Returns the cancel that follows a timeout of `request`. A client that was paused across that timeout first
    /// resends the request, to learn whether it was granted meanwhile.
    pub(crate) async fn next_cancel_after_timeout(&mut self, request: &v1::AcquireRequest) -> ReceivedCall {
        loop {
            let call = self.next_skipping_renewals().await;
            match &call.operation {
                Operation::Acquire(resent) if resent.request_id == request.request_id => {}
                Operation::Cancel(cancel) if cancel.request_id == request.request_id => return call,
                other => panic!("expected a cancel of {request:?}: {other:?}"),
            }
        }
    }

    pub(crate) async fn next_release(&mut self) -> (v1::ReleaseRequest, ReceivedCall) {
        let call = self.next_skipping_renewals().await;
        match &call.operation {
            Operation::Release(release) => (release.clone(), call),
            other => panic!("expected a release: {other:?}"),
        }
    }

    pub(crate) async fn next_open_session(&mut self) -> (v1::OpenSessionRequest, ReceivedCall) {
        self.next_matching_call(|operation| match operation {
            Operation::OpenSession(open) => Some(open.clone()),
            _ => None,
        })
        .await
    }

    pub(crate) async fn next_renew(&mut self) -> (v1::RenewRequest, ReceivedCall) {
        let call = self.next_call().await;
        match &call.operation {
            Operation::Renew(renew) => (renew.clone(), call),
            other => panic!("expected a renewal: {other:?}"),
        }
    }
}

impl ReceivedCall {
    pub(crate) fn is_on_stream_of(&self, other: &Self) -> bool {
        self.reply_tx.same_channel(&other.reply_tx)
    }

    pub(crate) fn stream(&self) -> ReplySender {
        self.reply_tx.clone()
    }

    pub(crate) async fn reply(self, answer: Answer) {
        let answers = vec![v1::Answer { id: self.id, answer: Some(answer) }];
        let leader = self.state.is_leader(self.node);
        // The client may have disconnected.
        let _ = self.reply_tx.send(Ok(v1::ConnectResponse { answers, leader })).await;
    }

    pub(crate) async fn fail(self, code: tonic::Code, reason: &str) {
        self.reply(Answer::Error(wire_error(code, reason))).await;
    }

    pub(crate) async fn break_stream(self) {
        let _ = self.reply_tx.send(Err(Status::unavailable("broken by the test"))).await;
    }

    /// Grants the requested locks, with consecutive tokens starting at `token`.
    pub(crate) async fn reply_granted(self, token: u64, ttl_ms: u64, confirm: bool) {
        let Operation::Acquire(request) = &self.operation else { panic!("not an acquire") };
        let grant = |(lock, token): (&v1::LockRequest, u64)| v1::Grant {
            name: lock.name.clone(),
            mode: if lock.mode == 0 { v1::Mode::Exclusive.into() } else { lock.mode },
            token,
            slot: None,
            slots: Vec::new(),
            permits: lock.permits,
            limit: lock.limit,
        };
        let grants: Vec<_> = request.locks.iter().zip(token..).map(grant).collect();
        self.state.grants.lock().unwrap().extend(grants.clone());
        let lease = if request.session.is_empty() { format!("{token:x}") } else { request.session.clone() };
        self.reply_acquire_result(v1::acquire_response::Result::Granted(v1::Granted {
            lease,
            grants,
            min_hold_ms: 0,
            ttl_ms,
            confirm,
            forced: 0,
        }))
        .await;
    }

    pub(crate) async fn reply_acquire_result(self, result: v1::acquire_response::Result) {
        // Like a node of 0.7.0, this one does not echo a priority.
        self.reply(Answer::Acquire(v1::AcquireResponse { result: Some(result), priority: 0 })).await;
    }

    /// Replies that all leases in the renewal are alive.
    pub(crate) async fn reply_renewed(self, ttl_ms: u64) {
        let Operation::Renew(request) = &self.operation else { panic!("not a renewal") };
        let alive = |renew: &v1::RenewLease| v1::RenewedLease {
            lease: renew.lease.clone(),
            alive: true,
            ttl_ms,
            ..Default::default()
        };
        let leases = request.leases.iter().map(alive).collect();
        self.reply(Answer::Renew(v1::RenewResponse { leases })).await;
    }

    /// Replies that all leases in the renewal have ended.
    pub(crate) async fn reply_lease_ended(self, reason: v1::LossReason) {
        let Operation::Renew(request) = &self.operation else { panic!("not a renewal") };
        let ended = |renew: &v1::RenewLease| v1::RenewedLease {
            lease: renew.lease.clone(),
            reason: reason.into(),
            ..Default::default()
        };
        let leases = request.leases.iter().map(ended).collect();
        self.reply(Answer::Renew(v1::RenewResponse { leases })).await;
    }

    pub(crate) async fn reply_session_opened(self, ttl_ms: u64) {
        self.reply(Answer::OpenSession(v1::OpenSessionResponse { ttl_ms })).await;
    }

    pub(crate) async fn reply_lease_closed(self) {
        self.reply(Answer::CloseLease(v1::CloseLeaseResponse { closed: true, grants_ended: 1 })).await;
    }

    pub(crate) async fn reply_released(self, released: bool, reason: v1::LossReason) {
        let answer = v1::ReleaseResponse { released, reason: reason.into(), ..Default::default() };
        self.reply(Answer::Release(answer)).await;
    }

    pub(crate) async fn reply_cancelled(self) {
        self.reply(Answer::Cancel(v1::CancelAcquireResponse::default())).await;
    }

    /// Replies to a cancellation, reporting that the conversion had already been granted.
    pub(crate) async fn reply_already_converted(self, token: u64, mode: v1::Mode) {
        let kept = v1::CancelAcquireResponse { kept_token: token, kept_mode: mode.into(), ..Default::default() };
        self.reply(Answer::Cancel(kept)).await;
    }

    /// Replies automatically to routine operations on sessions and their locks. Returns the call if the
    /// test must reply to it.
    async fn try_auto_reply(self) -> Option<Self> {
        let grants = self.state.grants.lock().unwrap().clone();
        let answer = match &self.operation {
            _ if self.state.auto_replies_disabled.load(Ordering::Relaxed) => return Some(self),
            Operation::OpenSession(open) => Answer::OpenSession(v1::OpenSessionResponse { ttl_ms: open.ttl_ms }),
            Operation::CloseLease(_) => Answer::CloseLease(v1::CloseLeaseResponse { closed: true, grants_ended: 0 }),
            Operation::GetSession(get) => {
                let (session, namespace) = (get.session.clone(), "default".to_owned());
                let session = v1::SessionInfo { session, namespace, ttl_ms: 30_000, grants, ..Default::default() };
                Answer::GetSession(v1::GetSessionResponse { session: Some(session), ..Default::default() })
            }
            Operation::CheckToken(check) => {
                let current = grants.iter().any(|grant| grant.token == check.token);
                Answer::CheckToken(v1::CheckTokenResponse { current, ..Default::default() })
            }
            Operation::Watch(request) => {
                let (node, id, reply_tx) = (self.node, self.id, self.reply_tx.clone());
                let watch = ActiveWatch { request: request.clone(), node, id, reply_tx };
                if watch.request.after.is_none() {
                    watch.send_start(10).await;
                }
                self.state.watches.lock().unwrap().push_back(watch);
                self.state.watch_added.notify_one();
                return None;
            }
            Operation::StopWatch(_) => return None,
            _ => return Some(self),
        };
        self.reply(answer).await;
        None
    }
}

fn wire_error(code: tonic::Code, reason: &str) -> v1::Error {
    let message = format!("{reason} in words");
    v1::Error { code: code.into(), message, reason: reason.to_owned(), ..Default::default() }
}

/// A time source that advances only when the test moves it.
#[derive(Default)]
pub(crate) struct ManualTime(AtomicU64);

impl ManualTime {
    /// Returns a clock for a client, and the handle that advances it.
    pub(crate) fn with_clock() -> (Clock, Arc<Self>) {
        let time = Arc::new(Self::default());
        (Clock::new(Arc::new(ManualTimeSource(time.clone()))), time)
    }

    pub(crate) fn advance(&self, duration: Duration) {
        self.0.fetch_add(duration.as_millis().try_into().unwrap(), Ordering::Relaxed);
    }
}

struct ManualTimeSource(Arc<ManualTime>);

impl TimeSource for ManualTimeSource {
    fn boottime(&self) -> Duration {
        Duration::from_millis(self.0.0.load(Ordering::Relaxed))
    }
}
