//! The port: accepts connections within a bound, and gives each a task of its own.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use leasehold_consensus::runtime;
use leasehold_platform::descriptors::few_are_left;
use leasehold_platform::net::Socket;
use leasehold_platform::tls::Protocol;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::accounts::Accounts;
use super::client::Client;
use super::connection::Connection;
use super::pauses::{BEAT, Pauses};
use super::scripts::Scripts;
use super::sentinel::Nodes;
use super::stream::ClientStream;
use super::touch::Touch;
use crate::accept::rejections::{FEW_DESCRIPTORS, Rejections};
use crate::accept::slots::Slots;
use crate::calls::{CallTime, Calls};
use crate::error::CallError;
use crate::metrics::{Door, OpenConnection, OpenConnections};
use crate::options::RedisOptions;
use crate::quota::Pace;

/// The pause after a failed accept, for example for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// What a rejected client is told, as Redis words it.
const TOO_MANY: &[u8] = b"-ERR max number of clients reached\r\n";
/// What a client is told while this node has lost touch with its cluster.
const NO_LEADER: &[u8] = b"-ERR this node has no leader: connect to another node\r\n";
/// The kernel probes a connection that was silent for so long. The node closes no idle connection, because lock
/// libraries keep theirs in pools for hours and do not ping.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// The time between two probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The kernel breaks a connection after so many probes without an answer.
const KEEPALIVE_PROBES: u32 = 4;
/// The most commands that are under way beside earlier ones of their connections. Beyond that, each connection has one.
/// So pipelines do not fill the queue of the leader, where all other commands wait, too.
const JOINED_MAX: usize = 8_192;
/// Runs per second of scripts that exceed [`leasehold_redis::Budget::small`]. No lock library sends one.
const EXPENSIVE_SCRIPTS_PER_SECOND: u32 = 20;

/// What all Redis connections of a node share.
pub(super) struct RedisServer {
    calls: Arc<Calls>,
    node_id: u64,
    port: u16,
    accounts: Accounts,
    scripts: Scripts,
    connected: AtomicU64,
    connections: AtomicU64,
    rejected: AtomicU64,
    commands: AtomicU64,
    open: OpenConnections,
    pauses: Arc<Pauses>,
    joining: Semaphore,
    nodes: Nodes,
    expensive_scripts: Arc<Pace>,
}

/// Counts for `INFO`.
pub(super) struct Counts {
    pub(super) connected: u64,
    pub(super) connections: u64,
    pub(super) rejected: u64,
    pub(super) commands: u64,
}

impl RedisServer {
    fn new(calls: Arc<Calls>, address: Option<SocketAddr>) -> Arc<Self> {
        let (node, options) = (calls.node().clone(), &calls.options().redis);
        let (node_id, port) = (node.id(), address.map_or(0, |address| address.port()));
        let own = options.advertise.clone().or(address.map(|address| address.to_string())).unwrap_or_default();
        let nodes = Nodes::new(node, own);
        let accounts = Accounts::new(options);
        let scripts = Scripts::new(options.scripts_max, options.scripts_bytes_max);
        let none = AtomicU64::default;
        let (connected, connections, rejected, commands) = (none(), none(), none(), none());
        let pauses = Arc::new(Pauses::new());
        let (open, joining) = (OpenConnections::of(Door::Redis), Semaphore::new(JOINED_MAX));
        Arc::new(Self {
            calls,
            node_id,
            port,
            accounts,
            scripts,
            connected,
            connections,
            rejected,
            commands,
            open,
            pauses,
            joining,
            nodes,
            expensive_scripts: Pace::new(Duration::from_secs(1) / 4),
        })
    }

    pub(super) fn calls(&self) -> &Calls {
        &self.calls
    }

    pub(super) fn options(&self) -> &RedisOptions {
        &self.calls.options().redis
    }

    pub(super) fn node_id(&self) -> u64 {
        self.node_id
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    pub(super) fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    pub(super) fn scripts(&self) -> &Scripts {
        &self.scripts
    }

    pub(super) fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    /// Lets a command be under way beside an earlier one of its connection. None: there are too many.
    pub(super) fn permit_joining(&self) -> Option<SemaphorePermit<'_>> {
        self.joining.try_acquire().ok()
    }

    /// Waits until an expensive script may run. Fails at once if that would be after the deadline of the call.
    pub(super) async fn queue_expensive_script(&self, time: CallTime) -> Result<(), CallError> {
        let queued = self.expensive_scripts.reserve(Duration::from_secs(1) / EXPENSIVE_SCRIPTS_PER_SECOND);
        if queued.due > time.deadline() {
            let max = EXPENSIVE_SCRIPTS_PER_SECOND as usize;
            return Err(CallError::LimitReached { limit: "expensive_scripts_max", max });
        }
        queued.wait().await;
        Ok(())
    }

    /// Counts a command that was read.
    pub(super) fn count_command(&self) {
        self.commands.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn counts(&self) -> Counts {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Counts {
            connected: read(&self.connected),
            connections: read(&self.connections),
            rejected: read(&self.rejected),
            commands: read(&self.commands),
        }
    }

    /// Counts a connection until the result is dropped. Returns its id, too.
    fn count_connection(self: &Arc<Self>) -> (u64, CountedConnection) {
        self.connected.fetch_add(1, Ordering::Relaxed);
        let id = self.connections.fetch_add(1, Ordering::Relaxed) + 1;
        (id, CountedConnection { server: Arc::clone(self), _open: self.open.add() })
    }
}

/// An open connection. Dropping this ends its count.
struct CountedConnection {
    server: Arc<RedisServer>,
    _open: OpenConnection,
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.server.connected.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Serves the port until `stop`. Then each connection finishes its current command, and this returns once all have
/// ended. `cut` breaks them.
pub(crate) async fn serve(
    listener: TcpListener,
    calls: Arc<Calls>,
    touch: Arc<Touch>,
    stop: CancellationToken,
    cut: CancellationToken,
) {
    let server = RedisServer::new(calls, listener.local_addr().ok());
    let (looking, stopped) = (Arc::clone(&server), stop.clone());
    runtime::spawn(async move { stopped.run_until_cancelled(looking.nodes.run()).await });
    let max = server.options().connections_max;
    let (slots, open) = (Slots::new(max), watch::Sender::new(()));
    let rejections = Rejections::default();
    let security = server.calls().options().security.clone();
    let secured = security.map(|security| security.port(Protocol::Redis, Door::Redis.name()));
    loop {
        // A burst of connections must not hold up other tasks, and an evicted one should close before the next.
        tokio::task::yield_now().await;
        server.pauses.beat();
        let accepted = tokio::select! {
            () = stop.cancelled() => break,
            () = tokio::time::sleep(BEAT) => continue,
            accepted = listener.accept() => accepted,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                rejections.add(&error);
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let is_short = few_are_left();
        let Some(slot) = slots.open(is_short, &cut) else {
            server.rejected.fetch_add(1, Ordering::Relaxed);
            debug!(%peer, max, "rejected a connection");
            if is_short {
                rejections.add(&FEW_DESCRIPTORS);
            } else {
                rejections.add(&format_args!("this port has reached its limit of {max} connections"));
            }
            // A new socket has room in its buffer. If this fails, the client only sees the end.
            let _sent = stream.try_write(TOO_MANY);
            continue;
        };
        let Some(leave) = touch.leave() else {
            server.rejected.fetch_add(1, Ordering::Relaxed);
            debug!(%peer, "rejected a connection: no leader is known");
            let _sent = stream.try_write(NO_LEADER);
            continue;
        };
        prepare(&stream, peer);
        let (id, counted) = server.count_connection();
        let (server, secured) = (Arc::clone(&server), secured.clone());
        // Awaited before every read, and tokens of its own share no mutex or list with other connections.
        let (stop, leave) = (stop.child_token(), leave.child_token());
        let (cut, open) = (slot.close.clone(), open.subscribe());
        runtime::spawn(async move {
            let serving = async {
                let observed = |tcp| ClientStream::new(tcp, Arc::clone(&server.pauses));
                let stream = match secured {
                    None => Socket::Plain(observed(stream)),
                    Some(port) => match stop.run_until_cancelled(port.open_as(stream, observed)).await {
                        Some(opened) => opened?,
                        None => return Ok(()),
                    },
                };
                if matches!(stream, Socket::Encrypted(_)) {
                    stream.carrier().expect_farewell();
                }
                let client = Client::new(id, peer, stream.carrier().clone(), slot, &server);
                Connection::new(stream, server, stop.clone(), leave).run(client).await
            };
            if let Some(Err(error)) = cut.run_until_cancelled(Box::pin(serving)).await {
                debug!(%peer, id, %error, "connection failed");
            }
            drop((counted, open));
        });
    }
    drop(listener);
    open.closed().await;
}

fn prepare(stream: &TcpStream, peer: SocketAddr) {
    if let Err(error) = stream.set_nodelay(true) {
        warn!(%error, %peer, "cannot set TCP_NODELAY");
    }
    let keepalive =
        TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL).with_retries(KEEPALIVE_PROBES);
    if let Err(error) = SockRef::from(stream).set_tcp_keepalive(&keepalive) {
        warn!(%error, %peer, "cannot set TCP keepalive");
    }
}
