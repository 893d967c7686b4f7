//! The Redis listener. It accepts connections up to a limit and spawns a task for each.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use leasehold_consensus::runtime;
use leasehold_platform::descriptors::Supply;
use leasehold_platform::net::{Socket, TlsPort, enable_keepalive};
use leasehold_platform::tls::Protocol;
use leasehold_redis_semantics::ERROR_CODE;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::accounts::Accounts;
use super::blocking::ReleaseSignals;
use super::client::RedisClient;
use super::connection::RedisConnection;
use super::connectivity::ClusterConnectivity;
use super::drain::Drain;
use super::listeners::RedisListeners;
use super::pause_detector::{PauseDetector, TICK_INTERVAL};
use super::rejected_commands::RejectedCommands;
use super::script_cache::ScriptCache;
use super::sentinel::{Assignments, SentinelMonitor};
use super::stream::ClientStream;
use super::transport::Transport;
use crate::accept::pool::ConnectionPool;
use crate::accept::slots::{ConnectionSlot, ConnectionSlots};
use crate::calls::context::{CallContext, CallTiming};
use crate::calls::locks::LockCalls;
use crate::calls::reads::ReadCalls;
use crate::calls::statistics::Statistics;
use crate::error::CallError;
use crate::metrics::{Api, ConnectionGauge, ConnectionGaugeGuard};
use crate::options::RedisOptions;
use crate::quota::RateLimiter;

/// Delay after a failed accept, for example when file descriptors are exhausted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Sent on an overflow connection. Redis sends the same if it lacks file descriptors, and libraries retry only if the
/// text matches exactly.
const MAX_CLIENTS_ERROR: &str = "ERR max number of clients reached";
/// Sent to new connections while this node has lost contact with its cluster.
const NO_LEADER_MESSAGE: &str = "this node has no leader: connect to another node";
/// How long a rejected client has to complete the TLS handshake and read the reply.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Node-wide limit on commands that run concurrently with an earlier command of their connection. At the limit, each
/// connection runs one command at a time. This keeps pipelines from filling the leader's queue, which all other
/// commands share.
const PIPELINED_COMMANDS_MAX: usize = 8_192;
/// Rate limit for scripts that use over 1 % of their budget, plus 0.1 % per key. No lock library sends such scripts.
const EXPENSIVE_SCRIPTS_PER_SECOND: u32 = 20;

/// What the Redis port shares with the rest of the frontend.
pub(crate) struct RedisParts {
    pub(crate) call_context: Arc<CallContext>,
    pub(crate) locks: Arc<LockCalls>,
    pub(crate) reads: Arc<ReadCalls>,
    pub(crate) statistics: Arc<Statistics>,
    pub(crate) rejections: Arc<RejectedCommands>,
    pub(crate) assignments: Arc<Assignments>,
    /// A connection needs room in each of them.
    pub(crate) pools: Vec<Arc<ConnectionPool>>,
}

/// State shared by all Redis connections of a node.
pub(super) struct RedisServer {
    pub(super) call_context: Arc<CallContext>,
    pub(super) locks: Arc<LockCalls>,
    pub(super) reads: Arc<ReadCalls>,
    pub(super) statistics: Arc<Statistics>,
    pub(super) rejections: Arc<RejectedCommands>,
    pub(super) port: u16,
    /// 0 if there is no dedicated Sentinel port.
    pub(super) sentinel_port: u16,
    pub(super) accounts: Accounts,
    pub(super) scripts: ScriptCache,
    pub(super) release_signals: ReleaseSignals,
    pub(super) stats: ServerStats,
    slots: Arc<ConnectionSlots>,
    connection_gauge: ConnectionGauge,
    pause_detector: Arc<PauseDetector>,
    pipeline_permits: Semaphore,
    pub(super) sentinel: Arc<SentinelMonitor>,
    pub(super) drain: Drain,
    expensive_script_limiter: Arc<RateLimiter>,
}

/// Counters reported by `INFO`.
#[derive(Default)]
pub(super) struct ServerStats {
    pub(super) connected_clients: AtomicU64,
    pub(super) total_connections: AtomicU64,
    pub(super) rejected_connections: AtomicU64,
    pub(super) total_commands: AtomicU64,
}

impl RedisServer {
    fn new(parts: RedisParts, listeners: &RedisListeners) -> Arc<Self> {
        let RedisParts { call_context, locks, reads, statistics, rejections, assignments, pools } = parts;
        let options = &call_context.options().redis;
        let port = |address: std::io::Result<SocketAddr>| address.map_or(0, |address| address.port());
        Arc::new(Self {
            port: port(listeners.data.local_addr()),
            sentinel_port: listeners.sentinel.as_ref().map_or(0, |listener| port(listener.local_addr())),
            sentinel: SentinelMonitor::new(
                Arc::clone(&call_context),
                assignments,
                listeners.advertised_addresses(options),
            ),
            drain: Drain::default(),
            accounts: Accounts::new(options),
            scripts: ScriptCache::new(options.scripts_max, options.scripts_bytes_max),
            call_context,
            locks,
            reads,
            statistics,
            rejections,
            stats: ServerStats::default(),
            release_signals: ReleaseSignals::default(),
            pause_detector: Arc::new(PauseDetector::new()),
            slots: ConnectionSlots::new(pools),
            connection_gauge: ConnectionGauge::for_api(Api::Redis),
            pipeline_permits: Semaphore::new(PIPELINED_COMMANDS_MAX),
            expensive_script_limiter: RateLimiter::new(Duration::from_secs(1) / 4),
        })
    }

    pub(super) fn options(&self) -> &RedisOptions {
        &self.call_context.options().redis
    }

    pub(super) fn connections_max(&self) -> usize {
        self.call_context.options().connections_max.min(self.options().connections_max.unwrap_or(usize::MAX))
    }

    /// Returns a permit to run a command concurrently with an earlier one on its connection, or `None` if the node-wide
    /// limit is reached.
    pub(super) fn try_acquire_pipeline_permit(&self) -> Option<SemaphorePermit<'_>> {
        self.pipeline_permits.try_acquire().ok()
    }

    /// Waits until an expensive script may run. Fails immediately if that would be after the call's deadline.
    pub(super) async fn throttle_expensive_script(&self, time: CallTiming) -> Result<(), CallError> {
        let reservation = self.expensive_script_limiter.reserve(Duration::from_secs(1) / EXPENSIVE_SCRIPTS_PER_SECOND);
        if reservation.ready_at > time.deadline() {
            let max = EXPENSIVE_SCRIPTS_PER_SECOND as usize;
            return Err(CallError::LimitReached { limit: "expensive_scripts_max", max });
        }
        reservation.wait().await;
        Ok(())
    }

    pub(super) fn count_command(&self) {
        self.stats.total_commands.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns a new connection id and a guard that counts the connection as open until it is dropped.
    fn track_connection(self: &Arc<Self>) -> (u64, TrackedConnection) {
        self.stats.connected_clients.fetch_add(1, Ordering::Relaxed);
        let id = self.stats.total_connections.fetch_add(1, Ordering::Relaxed) + 1;
        (id, TrackedConnection { server: Arc::clone(self), _gauge_guard: self.connection_gauge.track() })
    }
}

/// Counts a connection as open until dropped.
struct TrackedConnection {
    server: Arc<RedisServer>,
    _gauge_guard: ConnectionGaugeGuard,
}

impl Drop for TrackedConnection {
    fn drop(&mut self) {
        self.server.stats.connected_clients.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Serves until `shutdown` is canceled, drains, and then cancels `stop`. Each connection then replies to the requests
/// that it has received, and this function returns once all have closed. Canceling `abort` closes them immediately.
pub(crate) async fn serve(
    mut listeners: RedisListeners,
    parts: RedisParts,
    connectivity: Arc<ClusterConnectivity>,
    shutdown: &CancellationToken,
    stop: &CancellationToken,
    abort: &CancellationToken,
) {
    let server = RedisServer::new(parts, &listeners);
    let (sentinel_server, stopped) = (Arc::clone(&server), stop.clone());
    runtime::spawn(async move { stopped.run_until_cancelled(sentinel_server.sentinel.run()).await });
    let (slots, open_connections) = (&server.slots, watch::Sender::new(()));
    let security = server.call_context.options().security.clone();
    let tls_port = security.map(|security| security.port(Protocol::Redis, Api::Redis.name()));
    let mut redirected = pin!(async {
        shutdown.cancelled().await;
        server.drain.redirect_clients(&server.sentinel).await;
    });
    loop {
        // Yield so that a burst of connections does not starve other tasks, and an evicted connection can close before
        // the next accept.
        tokio::task::yield_now().await;
        server.pause_detector.tick();
        let (port_kind, accepted) = tokio::select! {
            () = &mut redirected => break,
            () = tokio::time::sleep(TICK_INTERVAL) => continue,
            accepted = listeners.accept() => accepted,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                slots.rejection_log.record(&error);
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let gate = server.call_context.options().client_gate.clone();
        if !gate.is_open() {
            // Not even a rejection may reach this client.
            runtime::spawn(async move {
                gate.opened().await;
                drop(stream);
            });
            continue;
        }
        let Some(slot) = slots.allocate(Supply::now(), abort) else {
            server.stats.rejected_connections.fetch_add(1, Ordering::Relaxed);
            continue;
        };
        let Some(disconnect) = connectivity.disconnect_token().filter(|_| slot.shortage.is_none()) else {
            server.stats.rejected_connections.fetch_add(1, Ordering::Relaxed);
            let error = match slot.shortage {
                Some(_) => MAX_CLIENTS_ERROR.to_owned(),
                None => format!("{ERROR_CODE} {NO_LEADER_MESSAGE}"),
            };
            debug!(%peer, error, "rejected a connection");
            reject(stream, &error, tls_port.clone(), slot);
            continue;
        };
        if let Transport::Tcp(tcp) = &stream {
            configure_socket(tcp, peer);
        }
        let (id, tracked) = server.track_connection();
        let (server, tls_port) = (Arc::clone(&server), tls_port.clone());
        // These tokens are awaited before every read. Child tokens avoid sharing a mutex and waiter list with other
        // connections.
        let (stop, disconnect) = (stop.child_token(), disconnect.child_token());
        let (abort, open_connections) = (slot.close_token.clone(), open_connections.subscribe());
        runtime::spawn(async move {
            let serving = async {
                let wrap_stream = |transport| ClientStream::new(transport, gate, Arc::clone(&server.pause_detector));
                let stream = match (tls_port, stream) {
                    (Some(port), Transport::Tcp(tcp)) => {
                        let handshake = port.handshake_with(tcp, |tcp| wrap_stream(Transport::Tcp(tcp)));
                        let Some(opened) = stop.run_until_cancelled(handshake).await else { return Ok(()) };
                        opened?
                    }
                    (_, stream) => Socket::Plain(wrap_stream(stream)),
                };
                if matches!(stream, Socket::Encrypted(_)) {
                    stream.transport().expect_close_notify();
                }
                let client = RedisClient::new(id, peer, port_kind, stream.transport().clone(), slot, &server);
                RedisConnection::new(stream, server, stop.clone(), disconnect).run(client).await
            };
            if let Some(Err(error)) = abort.run_until_cancelled(Box::pin(serving)).await {
                debug!(%peer, id, %error, "connection failed");
            }
            drop((tracked, open_connections));
        });
    }
    drop(listeners);
    wait_until_drained(&server).await;
    stop.cancel();
    open_connections.closed().await;
}

/// Replies with an error and closes the connection. On a port with TLS, the handshake comes first, because the client
/// would otherwise report a TLS error. The connection keeps its slot meanwhile, which bounds the number of handshakes.
fn reject(stream: Transport, error: &str, tls_port: Option<TlsPort>, slot: Arc<ConnectionSlot>) {
    let reply = format!("-{error}\r\n");
    let Transport::Tcp(tcp) = stream else {
        let _sent = stream.try_write(reply.as_bytes());
        return;
    };
    let send = async move {
        let mut socket = match tls_port {
            Some(port) => port.handshake(tcp).await?,
            None => Socket::Plain(tcp),
        };
        socket.write_all(reply.as_bytes()).await?;
        socket.shutdown().await?;
        // Drain the client's input. Otherwise it would get a TCP reset instead of the reply.
        tokio::io::copy(&mut socket, &mut tokio::io::sink()).await
    };
    runtime::spawn(async move {
        let _sent = slot.close_token.run_until_cancelled(timeout(REJECTION_TIMEOUT, Box::pin(send))).await;
    });
}

async fn wait_until_drained(server: &RedisServer) {
    let node = server.call_context.node();
    let mut drained = pin!(async {
        server.drain.wait_for_clients().await;
        // This node may have been elected again in the meantime.
        node.transfer_before_shutdown().await;
    });
    while server.drain.is_active() {
        tokio::select! {
            () = &mut drained => break,
            _ = node.wait_for_stop() => break,
            () = tokio::time::sleep(TICK_INTERVAL) => server.pause_detector.tick(),
        }
    }
}

fn configure_socket(stream: &TcpStream, peer: SocketAddr) {
    if let Err(error) = stream.set_nodelay(true) {
        warn!(%error, %peer, "cannot set TCP_NODELAY");
    }
    // The node never closes the idle connection of a live host, because lock libraries pool theirs for hours.
    if let Err(error) = enable_keepalive(stream) {
        warn!(%error, %peer, "cannot set TCP keepalive");
    }
}
