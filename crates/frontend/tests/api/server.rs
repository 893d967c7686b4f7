//! A test server that runs a node and its frontend on free loopback ports.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{Node, NodeOptions, Readiness, RestoreOptions, Tuning, runtime};
use leasehold_frontend::{
    DaprAddresses, DaprListeners, Frontend, FrontendError, FrontendOptions, Listeners, RedisListeners,
};
use leasehold_platform::net::Dialer;
use leasehold_proto::v1;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_state_machine::{
    ChangeAccess, ChangeSetting, LEVEL_MAX, Operation, Outcome, Principal, Role, Setting, TokenHash,
};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tonic_types::StatusExt;

use crate::slow_disk::SlowDisks;
use crate::virtual_time;

/// Maximum time that a test waits for any response or condition.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Server {
    pub(crate) node: Node,
    pub(crate) grpc_addr: SocketAddr,
    pub(crate) peer_addr: SocketAddr,
    pub(crate) http_addr: SocketAddr,
    /// Addresses of the dedicated Dapr listeners.
    #[allow(dead_code, reason = "used by that API's suite")]
    pub(crate) dapr_addrs: Vec<DaprAddresses>,
    #[allow(dead_code, reason = "used by that API's suite")]
    pub(crate) redis_addr: SocketAddr,
    #[allow(dead_code, reason = "used by that API's suite")]
    pub(crate) sentinel_addr: SocketAddr,
    pub(crate) stop: CancellationToken,
    frontend_task: JoinHandle<Result<(), FrontendError>>,
    temp_dir: Arc<TempDir>,
}

pub(crate) struct ServerConfig {
    pub(crate) options: FrontendOptions,
    pub(crate) tuning: Tuning,
    pub(crate) level_max: u32,
    pub(crate) disks: SlowDisks,
    pub(crate) restore: Option<RestoreOptions>,
    /// Cluster members other than node 1.
    pub(crate) other_peers: &'static [(u64, &'static str)],
    /// Contains the data directory, named `node`.
    pub(crate) temp_dir: Arc<TempDir>,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            options: FrontendOptions::default(),
            tuning: Tuning::default(),
            level_max: LEVEL_MAX,
            disks: SlowDisks::default(),
            restore: None,
            other_peers: &[],
            temp_dir: Arc::new(tempfile::tempdir().unwrap()),
        }
    }
}

impl ServerConfig {
    /// Launches the server and waits until it is ready.
    pub(crate) async fn start(self) -> Server {
        let server = self.launch().await;
        eventually("ready", || server.node.readiness() == Readiness::Ready).await;
        server
    }

    pub(crate) async fn launch(self) -> Server {
        let peer_listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut peers: BTreeMap<u64, String> =
            self.other_peers.iter().map(|(id, address)| (*id, (*address).to_owned())).collect();
        peers.insert(1, peer_listener.local_addr().unwrap().to_string());
        self.launch_member(1, peer_listener, peers).await
    }

    /// Launches one member of the cluster defined by `peers`.
    pub(crate) async fn launch_member(
        self,
        node_id: u64,
        peer_listener: TcpListener,
        peers: BTreeMap<u64, String>,
    ) -> Server {
        let bind = || TcpListener::bind("127.0.0.1:0");
        let listener = bind().await.unwrap();
        let (http_listener, redis_listener) = (bind().await.unwrap(), bind().await.unwrap());
        let address = |listener: &TcpListener| listener.local_addr().unwrap();
        let (grpc_addr, peer_addr, http_addr) = (address(&listener), address(&peer_listener), address(&http_listener));
        let sentinel_listener = bind().await.unwrap();
        let (redis_addr, sentinel_addr) = (address(&redis_listener), address(&sentinel_listener));
        let redis = Some(RedisListeners { data: redis_listener.into(), sentinel: Some(sentinel_listener) });
        let node_options = NodeOptions {
            node_id,
            data_dir: self.temp_dir.path().join("node"),
            peer_address: peers[&node_id].clone(),
            client_address: grpc_addr.to_string(),
            peers,
            bootstrap: self.restore.is_none(),
            rehearse_from: None,
            bootstrap_requires_tokens: false,
            cluster_size_file: None,
            leader_priority: 0,
            join: false,
            level_max: self.level_max,
            tuning: self.tuning,
            clock: virtual_time::clock().await,
            storage: self.disks.storage_for(node_id),
            dialer: self.options.security.as_ref().map_or_else(Dialer::tcp, Dialer::between_peers),
        };
        std::fs::create_dir_all(&node_options.data_dir).unwrap();
        let dapr = DaprListeners::bind(&self.options.dapr.listeners).await.unwrap();
        let dapr_addresses = dapr.addresses().unwrap();
        let frontend_task = Frontend::with_clock(self.options, node_options.clock.clone()).unwrap();
        let node = Node::start(node_options, peer_listener, frontend_task.observer()).await.unwrap();
        if self.restore.is_some() {
            node.init(self.restore, deadline_after(TIMEOUT)).await.unwrap();
        }
        let stop = CancellationToken::new();
        let listeners = Listeners { grpc: listener.into(), http: http_listener.into(), dapr, redis };
        let frontend_task = tokio::spawn(frontend_task.run(listeners, node.clone(), stop.clone()));
        Server {
            node,
            grpc_addr,
            peer_addr,
            http_addr,
            dapr_addrs: dapr_addresses,
            redis_addr,
            sentinel_addr,
            stop,
            frontend_task,
            temp_dir: self.temp_dir,
        }
    }
}

impl Server {
    /// Starts a single-node cluster and waits until it is ready.
    pub(crate) async fn start() -> Self {
        ServerConfig::default().start().await
    }

    pub(crate) async fn start_with(options: FrontendOptions) -> Self {
        ServerConfig { options, ..ServerConfig::default() }.start().await
    }

    /// Starts one node of a two-node cluster whose peer never starts. Returns once the node reports the peer as
    /// unreachable.
    pub(crate) async fn start_without_quorum(options: FrontendOptions) -> Self {
        let server =
            ServerConfig { options, other_peers: &[(2, "127.0.0.1:1")], ..ServerConfig::default() }.launch().await;
        let peer_unreachable = async {
            while !server.node.status().await.problem.is_some_and(|problem| problem.contains("unreachable: node 2")) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        with_timeout(peer_unreachable).await;
        server
    }

    /// Stops the frontend and the node. Returns the temporary directory with the node's data.
    pub(crate) async fn shut_down(mut self) -> Arc<TempDir> {
        self.stop_frontend().await;
        self.node.shutdown().await;
        self.temp_dir
    }

    /// Copies the data directory as a power failure would leave it. The log is synced, but the checkpoint may be stale.
    pub(crate) fn crash_image(&self) -> Arc<TempDir> {
        // Retry, because the node may rename a file during the copy.
        let image = (0..100).find_map(|_| {
            let copy = tempfile::tempdir().unwrap();
            copy_dir(&self.temp_dir.path().join("node"), &copy.path().join("node")).ok().map(|()| copy)
        });
        Arc::new(image.expect("the data directory can be copied"))
    }

    pub(crate) fn channel(&self) -> Channel {
        Endpoint::from_shared(format!("http://{}", self.grpc_addr)).unwrap().connect_lazy()
    }

    pub(crate) fn lock_client(&self) -> LockServiceClient<Channel> {
        LockServiceClient::new(self.channel())
    }

    /// Returns the number of waiters for a lock in this node's local state.
    pub(crate) fn queue_length(&self, name: &str) -> usize {
        self.node.state().waiter_count("default", name)
    }

    pub(crate) async fn open_session(&self, number: u64) {
        self.lock_client().open_session(open_session_request(number)).await.unwrap();
    }

    /// Acquires a lock that must be granted immediately.
    pub(crate) async fn acquire_now(&self, request: v1::AcquireRequest) -> v1::Grant {
        expect_granted(self.lock_client().acquire(request).await.unwrap().into_inner()).grants[0].clone()
    }

    /// Reads a lock through the gRPC API.
    pub(crate) async fn get_lock(&self, name: &str) -> v1::LockInfo {
        let request = v1::GetRequest { name: name.into(), ..Default::default() };
        self.lock_client().get(request).await.unwrap().into_inner().lock.unwrap()
    }

    /// Acquires a lock with a TTL of one minute. Returns its grant and lease.
    pub(crate) async fn hold_lock(&self, name: &str) -> (v1::Grant, String) {
        let held = self.lock_client().acquire(acquire_request(name, None)).await.unwrap().into_inner();
        let granted = expect_granted(held);
        (granted.grants[0].clone(), granted.lease)
    }

    pub(crate) async fn release(&self, name: &str, token: u64) {
        assert!(self.lock_client().release(release_request(name, token)).await.unwrap().into_inner().released);
    }

    /// Submits an operation with the authority of the cluster secret, and returns once this node has applied it.
    pub(crate) async fn administer(&self, operation: Operation) -> Outcome {
        let submitted = self.node.submit_as(Some(Principal::ClusterSecret), operation, deadline_after(TIMEOUT)).await;
        self.node.read_barrier(deadline_after(TIMEOUT)).await.unwrap();
        submitted.unwrap().into_certain().unwrap()
    }

    pub(crate) async fn change_access(&self, change: ChangeAccess) {
        assert_eq!(self.administer(Operation::ChangeAccess(change)).await, Outcome::AccessChanged);
    }

    pub(crate) async fn set(&self, setting: Setting) {
        assert_eq!(self.administer(Operation::ChangeSetting(ChangeSetting::Set(setting))).await, Outcome::Done);
    }

    pub(crate) async fn grant_access(&self, name: &str, token: &str, role: Role, namespaces: &[&str]) {
        let namespaces = namespaces.iter().map(|&pattern| pattern.to_owned()).collect();
        let token = TokenHash::from_token(token.as_bytes());
        self.change_access(ChangeAccess::Grant { name: name.into(), token, role, namespaces }).await;
    }

    /// Stops the frontend and leaves the node running.
    pub(crate) async fn stop_frontend(&mut self) {
        self.stop.cancel();
        tokio::time::timeout(TIMEOUT, &mut self.frontend_task).await.expect("stop timed out").unwrap().unwrap();
    }
}

fn copy_dir(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Polls until `condition` holds.
pub(crate) async fn eventually(what: &str, condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(tokio::time::timeout(TIMEOUT, wait).await.is_ok(), "timed out: {what}");
}

pub(crate) type PendingAcquire = JoinHandle<Result<v1::AcquireResponse, Status>>;

/// Spawns a waiting acquire and returns once it is queued.
pub(crate) async fn spawn_waiter(server: &Server, request: v1::AcquireRequest) -> PendingAcquire {
    let name = request.locks[0].name.clone();
    let before = server.queue_length(&name);
    let mut locks = server.lock_client();
    let call = runtime::spawn(async move { locks.acquire(request).await.map(tonic::Response::into_inner) });
    eventually("queued", || server.queue_length(&name) > before).await;
    call
}

/// Awaits `future`, and panics after `TIMEOUT`.
pub(crate) async fn with_timeout<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(TIMEOUT, future).await.expect("timed out")
}

pub(crate) fn acquire_request(name: &str, wait_ms: Option<u64>) -> v1::AcquireRequest {
    v1::AcquireRequest {
        locks: vec![v1::LockRequest { name: name.into(), ..Default::default() }],
        owner: "tester".into(),
        ttl_ms: 60_000,
        wait_ms,
        ..Default::default()
    }
}

pub(crate) fn release_request(name: &str, token: u64) -> v1::ReleaseRequest {
    v1::ReleaseRequest { name: name.into(), token, ..Default::default() }
}

pub(crate) fn renew_request(leases: Vec<v1::RenewLease>) -> v1::RenewRequest {
    v1::RenewRequest { leases, ..Default::default() }
}

/// Returns the id of a test session in wire format.
pub(crate) fn session_id(number: u64) -> String {
    format!("{:016x}{number:016x}", 0xC0FFEE_u64)
}

pub(crate) fn open_session_request(number: u64) -> v1::OpenSessionRequest {
    let owner = format!("session {number}");
    v1::OpenSessionRequest { session: session_id(number), ttl_ms: 60_000, owner, ..Default::default() }
}

/// Builds an acquire request that uses a test session and inherits its owner.
pub(crate) fn session_acquire_request(
    session: u64,
    name: &str,
    mode: v1::Mode,
    wait_ms: Option<u64>,
) -> v1::AcquireRequest {
    v1::AcquireRequest {
        locks: vec![v1::LockRequest { name: name.into(), mode: mode.into(), ..Default::default() }],
        session: session_id(session),
        wait_ms,
        ..Default::default()
    }
}

pub(crate) fn request_id(counter: u64) -> Option<v1::RequestId> {
    Some(v1::RequestId { client: 0xC1, counter })
}

pub(crate) fn expect_granted(response: v1::AcquireResponse) -> v1::Granted {
    match response.result {
        Some(v1::acquire_response::Result::Granted(granted)) => granted,
        other => panic!("not granted: {other:?}"),
    }
}

/// Returns the status code and error reason of a failed call.
pub(crate) fn code_and_reason<T: std::fmt::Debug>(result: Result<T, Status>) -> (Code, String) {
    let status = result.expect_err("should fail");
    let info = status.get_details_error_info().unwrap_or_else(|| panic!("no ErrorInfo in {status:?}"));
    assert_eq!(info.domain, "leasehold");
    (status.code(), info.reason)
}

/// Returns the field that an `INVALID_ARGUMENT` error reports.
pub(crate) fn invalid_field<T: std::fmt::Debug>(result: Result<T, Status>) -> String {
    let status = result.expect_err("should fail");
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    status.get_details_bad_request().expect("a BadRequest").field_violations[0].field.clone()
}

/// Connects without Nagle's algorithm, which would wait for the kernel's timers, and so for real time.
pub(crate) async fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// Sends raw bytes on a new connection and reads until EOF.
pub(crate) async fn send_raw(address: SocketAddr, request: &[u8]) -> String {
    let mut stream = connect(address).await;
    stream.write_all(request).await.unwrap();
    let mut response = String::new();
    with_timeout(stream.read_to_string(&mut response)).await.unwrap();
    response
}

#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    /// The status line and the headers, in lowercase.
    pub(crate) head: String,
    pub(crate) body: String,
}

/// Sends a raw HTTP request. The request must make the server close the connection after its response.
pub(crate) async fn round_trip(address: SocketAddr, request: &[u8]) -> HttpResponse {
    let text = send_raw(address, request).await;
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no response: {text:?}"));
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    HttpResponse { status, head: head.to_lowercase(), body: body.to_owned() }
}

pub(crate) async fn http_get(address: SocketAddr, path: &str) -> HttpResponse {
    let request = format!("GET {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n");
    let response = round_trip(address, request.as_bytes()).await;
    assert!(response.head.starts_with("http/1.1 "), "{response:?}");
    response
}

/// Polls a health endpoint until its status is no longer `unready_status`, and returns that response. The frontend
/// reads the node's readiness only periodically, so it may reject calls for a moment after the node is ready.
pub(crate) async fn poll_while_unready(address: SocketAddr, path: &str, unready_status: u16) -> HttpResponse {
    with_timeout(async {
        loop {
            let response = http_get(address, path).await;
            if response.status != unready_status {
                return response;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await
}

/// Waits until `/readyz` reports that the frontend accepts calls.
pub(crate) async fn wait_until_ready(server: &Server) {
    let response = poll_while_unready(server.http_addr, "/readyz", 503).await;
    assert_eq!(response.status, 200, "{response:?}");
}
