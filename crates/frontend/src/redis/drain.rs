//! Moves Redis clients to other nodes before this node stops.
//!
//! Redis commands have no request id, so a connection must not close between a command and its reply. Some libraries
//! close their connections themselves as soon as Sentinel names another master. The node therefore first stops
//! executing their commands, in the way that each library retries, and only then withdraws from Sentinel.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use leasehold_redis::{Command, Request, parse};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::sentinel::{PROPAGATION_DELAY, SentinelMonitor};

/// How long running commands may delay the withdrawal from Sentinel.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(1);
const COMPLETION_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// After this long without a command, a connection is assumed to be back in its pool.
const IDLE_DURATION: Duration = Duration::from_millis(10);
/// Lettuce switches to a new master 5 s after Sentinel's message.
const LETTUCE_DRAIN_TIMEOUT: Duration = Duration::from_secs(7);
/// How long clients have to disconnect. Redisson queries Sentinel once a second, and retries for at least 3.5 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) const TRY_AGAIN_MESSAGE: &str = "TRYAGAIN this node is stopping: retry on another node";

#[derive(Default)]
pub(super) struct Drain {
    is_active: AtomicBool,
    /// Canceled once Sentinel names other masters on all nodes.
    redirected: CancellationToken,
    /// Has a receiver for each connection that has used a lock.
    lock_connections: watch::Sender<()>,
    /// The same for Lettuce, whose connections are not in `lock_connections`.
    lettuce_connections: watch::Sender<()>,
    /// Has a clone for each connection with unanswered commands from before the drain.
    busy_connections: Arc<()>,
}

/// How a draining node handles a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DrainAction {
    /// Most libraries pass `TRYAGAIN` on to the application.
    Execute,
    /// Redisson retries a lock script after `TRYAGAIN`, but not after a closed connection.
    TryAgain,
    /// go-redis and ioredis resend a command to the new master after a closed connection.
    Disconnect,
}

impl Drain {
    pub(super) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Returns a guard that delays the node's stop.
    pub(super) fn track_connection(&self, library: &[u8]) -> watch::Receiver<()> {
        if library.starts_with(b"Lettuce") { &self.lettuce_connections } else { &self.lock_connections }.subscribe()
    }

    /// Returns a guard that delays the withdrawal from Sentinel. redis-py needs none, and may be blocked in `BLPOP`.
    pub(super) fn track_commands(&self, library: &[u8]) -> Option<Arc<()>> {
        (!is_redis_py(library)).then(|| Arc::clone(&self.busy_connections))
    }

    /// Returns whether to close a connection after [`Self::wait_until_idle`]. redis-py moves only when it finds a
    /// pooled connection closed, and raises an error if one closes while in use.
    pub(super) fn closes_when_idle(&self, library: &[u8]) -> bool {
        self.is_active() && is_redis_py(library)
    }

    pub(super) async fn wait_until_idle(&self) {
        self.wait_until_redirected().await;
        sleep(IDLE_DURATION).await;
    }

    /// Makes Sentinel name other masters. Returns immediately if there are no clients, or no nodes for them.
    pub(super) async fn redirect_clients(&self, sentinel: &SentinelMonitor) {
        let connections = self.lock_connections.receiver_count() + self.lettuce_connections.receiver_count();
        if connections == 0 || !sentinel.has_other_node().await {
            return sentinel.withdraw();
        }
        info!(connections, "moving Redis clients to other nodes");
        self.is_active.store(true, Ordering::Relaxed);
        let completed = async {
            loop {
                sleep(COMPLETION_POLL_INTERVAL).await;
                if Arc::strong_count(&self.busy_connections) == 1 {
                    break;
                }
            }
        };
        let _elapsed = timeout(COMPLETION_TIMEOUT, completed).await;
        sentinel.withdraw();
        sleep(PROPAGATION_DELAY).await;
        self.redirected.cancel();
    }

    pub(super) async fn wait_until_redirected(&self) {
        self.redirected.cancelled().await;
    }

    /// Waits for the redirected clients to disconnect. Some move only when their connection closes.
    pub(super) async fn wait_for_clients(&self) {
        let _elapsed = tokio::join!(
            timeout(DRAIN_TIMEOUT, self.lock_connections.closed()),
            timeout(LETTUCE_DRAIN_TIMEOUT, self.lettuce_connections.closed())
        );
    }
}

impl DrainAction {
    /// `library` is the name from `CLIENT SETINFO`. Redisson sends none, and is recognized by its scripts.
    pub(super) fn for_request(library: &[u8], request: &Request) -> Self {
        match parse(request) {
            _ if library.starts_with(b"go-redis") || library.starts_with(b"ioredis") => Self::Disconnect,
            Ok(Command::Eval { args, .. } | Command::EvalSha { args, .. })
                if library.is_empty() && args.iter().any(is_redisson_owner) =>
            {
                Self::TryAgain
            }
            _ => Self::Execute,
        }
    }
}

fn is_redis_py(library: &[u8]) -> bool {
    library.starts_with(b"redis-py")
}

/// Returns whether an argument has the form `UUID:THREAD_ID`.
fn is_redisson_owner(argument: &Bytes) -> bool {
    let parts = std::str::from_utf8(argument).ok().and_then(|text| text.split_once(':'));
    parts.is_some_and(|(client, thread)| {
        client.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && thread.parse::<i64>().is_ok()
    })
}
