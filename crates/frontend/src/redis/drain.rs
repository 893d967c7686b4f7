//! Moves Redis clients to other nodes before this node stops.
//!
//! Redis commands have no request id, so a connection must not close between a command and its reply. Some libraries
//! close their connections themselves as soon as Sentinel names another master. The node therefore first stops
//! executing their commands, in the way that each library retries, and only then withdraws from Sentinel.
//!
//! Redisson fails a call that is in flight when it switches, and one timer starts both the switch and its retries. The
//! node therefore closes Redisson's connections while its threads wait for their first retry, which takes at least
//! 0.5 s. A retry that finds no connection is repeated.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use leasehold_redis_semantics::{Command, Request, parse};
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
const UUID_BYTES: usize = 36;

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
    has_closed_redisson: AtomicBool,
    /// Has a clone for each connection with unanswered commands from before the drain.
    busy_connections: Arc<()>,
}

/// What a drain needs to know about one connection.
#[derive(Default)]
pub(super) struct ConnectionDrain {
    /// Set once the client has used a lock. A stopping node then waits for it to move.
    guard: Option<watch::Receiver<()>>,
    is_redisson: bool,
    /// A child of [`Drain::redirected`], if the node closes the connection in the first pause after that.
    redirected: Option<CancellationToken>,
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

/// The libraries that a drain treats differently.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Library {
    RedisPy,
    Lettuce,
    GoRedisOrIoredis,
    /// Possibly Redisson, which is recognized by its scripts.
    Unnamed,
    Other,
}

impl Library {
    /// `name` is the one from `CLIENT SETINFO`, which may have a suffix.
    pub(super) fn from_name(name: &[u8]) -> Self {
        match name {
            [] => Self::Unnamed,
            _ if name.starts_with(b"redis-py") => Self::RedisPy,
            _ if name.starts_with(b"Lettuce") => Self::Lettuce,
            _ if name.starts_with(b"go-redis") || name.starts_with(b"ioredis") => Self::GoRedisOrIoredis,
            _ => Self::Other,
        }
    }
}

impl Drain {
    pub(super) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// Returns a guard that delays the withdrawal from Sentinel. redis-py needs none, and may be blocked in `BLPOP`.
    pub(super) fn track_commands(&self, library: Library) -> Option<Arc<()>> {
        (library != Library::RedisPy).then(|| Arc::clone(&self.busy_connections))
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
        let others_moved = async {
            self.lock_connections.closed().await;
            // Nothing shows when Redisson has switched. If this node were back before that, it would reconnect.
            if self.has_closed_redisson.load(Ordering::Relaxed) {
                pending::<()>().await;
            }
        };
        let _elapsed = tokio::join!(
            timeout(DRAIN_TIMEOUT, others_moved),
            timeout(LETTUCE_DRAIN_TIMEOUT, self.lettuce_connections.closed())
        );
    }
}

impl ConnectionDrain {
    /// Records a request before it is handled. Returns what to do with it, or `None` if the node is not draining.
    pub(super) fn record_request(&mut self, drain: &Drain, library: Library, request: &Request) -> Option<DrainAction> {
        let is_redisson = || library == Library::Unnamed && is_redisson_script(request);
        if self.redirected.is_none() && is_redisson() {
            self.is_redisson = true;
            self.redirected = Some(drain.redirected.child_token());
        }
        drain.is_active().then(|| {
            if library == Library::GoRedisOrIoredis {
                DrainAction::Disconnect
            } else if is_redisson() {
                DrainAction::TryAgain
            } else {
                DrainAction::Execute
            }
        })
    }

    /// Records that a lock command was handled.
    pub(super) fn record_lock_use(&mut self, drain: &Drain, library: Library) {
        if self.guard.is_none() {
            let is_lettuce = library == Library::Lettuce;
            self.guard =
                Some(if is_lettuce { &drain.lettuce_connections } else { &drain.lock_connections }.subscribe());
            // redis-py moves only when it finds a pooled connection closed, and raises an error if one closes in use.
            if library == Library::RedisPy {
                self.redirected = Some(drain.redirected.child_token());
            }
        }
    }

    /// Returns once the node should close the connection, unless a request arrives first.
    pub(super) async fn wait_until_idle(&self, drain: &Drain) {
        let Some(redirected) = &self.redirected else { return pending().await };
        redirected.cancelled().await;
        drain.has_closed_redisson.fetch_or(self.is_redisson, Ordering::Relaxed);
        sleep(IDLE_DURATION).await;
    }
}

fn is_redisson_script(request: &Request) -> bool {
    request.argv.iter().any(is_redisson_owner)
        && matches!(parse(request), Ok(Command::Eval { args, .. } | Command::EvalSha { args, .. })
            if args.iter().any(is_redisson_owner))
}

/// Returns whether an argument has the form `UUID:THREAD_ID`.
fn is_redisson_owner(argument: &Bytes) -> bool {
    let Some((client, [b':', thread @ ..])) = argument.split_at_checked(UUID_BYTES) else { return false };
    client.split(|byte| *byte == b'-').map(<[u8]>::len).eq([8, 4, 4, 4, 12])
        && std::str::from_utf8(thread).is_ok_and(|thread| thread.parse::<i64>().is_ok())
}
