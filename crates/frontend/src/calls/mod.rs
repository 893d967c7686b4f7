//! The protocol-independent calls. Each validates a request, submits a command or reads the state, and builds the
//! response. All APIs use them through [`CallHandler`].
//!
//! Each kind of call has its own module, such as `acquire` or `release`. The other modules support them:
//!
//! - `admission` classifies requests, and applies the policies that may reject or delay them.
//! - `anonymous_clients` confines clients without a credential to reads and their own locks.
//! - `waits` tracks queued acquires, and describes what happens to them when the leader fails.
//! - `cancel` cleans up after an acquire whose call was aborted.
//! - `renewal_batcher` batches many renewals into one command.
//! - `by_owner` serves Redis and Dapr clients, which have no fencing tokens.
//! - `counting` attributes calls to locks, namespaces and principals.
//! - `node_health` decides whether this node accepts calls.

pub(crate) mod admin;
pub(crate) mod context;
pub(crate) mod dapr_app_ids;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzing;
mod listing;
pub(crate) mod locks;
pub(crate) mod reads;
pub(crate) mod redis_assignments;
pub(crate) mod redis_rejections;
pub(crate) mod statistics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use foldhash::fast::FixedState;
use leasehold_consensus::clock::Clock;
use leasehold_consensus::{Node, Readiness};
use leasehold_platform::random;
use leasehold_state_machine::Limits;
use parking_lot::Mutex;
use rand::RngExt;
use tokio_util::sync::CancellationToken;

use self::context::{NodeHealth, Quotas};
use self::dapr_app_ids::AppIdMonitor;
use self::locks::{
    CancelQueue, HoldSubscribers, HoldUpdate, MemoryLimit, RenewalBatcher, RequestIdGenerator, Timeouts, WaitEnd,
    WaitRegistry, spawn_cleanup,
};
use self::reads::PrincipalScanCache;
use self::redis_assignments::AssignmentTable;
use self::redis_rejections::RejectionTable;
use self::statistics::{Totals, take_reading};
use crate::activity::trends::Trends;
use crate::activity::{Activity, FailedTries};
use crate::auth::PasswordRegistry;
use crate::error::{CallError, CallResult};
use crate::options::FrontendOptions;
use crate::watch::EventBus;

/// The parts that receive the events of each applied entry. They exist before the node does.
#[derive(Debug, Clone)]
pub(crate) struct EventConsumers {
    pub(crate) waits: Arc<WaitRegistry>,
    pub(crate) hold_subscribers: Arc<HoldSubscribers>,
    pub(crate) event_bus: Arc<EventBus>,
    pub(crate) app_ids: Arc<AppIdMonitor>,
}

/// Handles all client calls on one node.
pub(crate) struct CallHandler {
    node: Node,
    options: Arc<FrontendOptions>,
    health: NodeHealth,
    wait_registry: Arc<WaitRegistry>,
    hold_subscribers: Arc<HoldSubscribers>,
    event_bus: Arc<EventBus>,
    app_ids: Arc<AppIdMonitor>,
    memory_limit: Arc<MemoryLimit>,
    request_ids: Arc<RequestIdGenerator>,
    cancel_queue: CancelQueue,
    renewal_batcher: RenewalBatcher,
    passwords: PasswordRegistry,
    principal_scans: PrincipalScanCache,
    /// Locked while this node proposes its key for the opaque labels.
    metrics_key_proposal: tokio::sync::Mutex<()>,
    pub(crate) redis_assignments: Mutex<AssignmentTable>,
    redis_rejections: Mutex<RejectionTable>,
    activity: Mutex<Activity>,
    activity_hasher: FixedState,
    trends: Mutex<Trends>,
    /// The totals at the start of the previous step and of the current one.
    latency_steps: Mutex<[Totals; 2]>,
    /// By namespace and name, for tracked locks only.
    failed_tries: Mutex<BTreeMap<(String, String), FailedTries>>,
    pub(crate) quotas: Quotas,
    /// Monotonic time at which this node started counting calls.
    started_at: Duration,
    /// Approximate total size of the large responses that stream clients have not read yet.
    pub(crate) unread_response_bytes: AtomicUsize,
    /// Set while this node has been without a leader for longer than an election timeout.
    is_leaderless: AtomicBool,
}

impl CallHandler {
    /// Creates the handler and starts its background tasks, such as those for cancels and renewals. They run until
    /// `stop` is canceled.
    pub(crate) fn start(
        node: Node,
        options: Arc<FrontendOptions>,
        health: NodeHealth,
        consumers: EventConsumers,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let EventConsumers { waits: wait_registry, hold_subscribers, event_bus, app_ids } = consumers;
        let timeouts = Timeouts { attempt: options.default_timeout, total: options.call_max };
        let cancel_queue = CancelQueue::start(node.clone(), timeouts, stop.clone());
        let renewal_batcher = RenewalBatcher::start(node.clone(), stop.clone());
        let request_ids = RequestIdGenerator::new(node.id(), random::rng().random());
        spawn_cleanup(node.clone(), request_ids.client_id(), stop.clone());
        let passwords = PasswordRegistry::start(node.clone(), &options, stop.clone());
        let memory_limit = MemoryLimit::start(node.clone(), options.memory_max, stop.clone());
        let quotas = Quotas::new(&options);
        let activity_hasher = FixedState::with_seed(random::rng().random());
        let started_at = Clock::system().monotonic();
        let trends = Mutex::new(Trends::new(take_reading(&node, 0)));
        let totals = Totals::read(&node, &node.write_timings(), 0);
        let calls = Arc::new(Self {
            node,
            options,
            health,
            wait_registry,
            hold_subscribers,
            event_bus,
            app_ids,
            memory_limit,
            request_ids,
            cancel_queue,
            renewal_batcher,
            passwords,
            principal_scans: PrincipalScanCache::default(),
            metrics_key_proposal: tokio::sync::Mutex::default(),
            redis_assignments: Mutex::default(),
            redis_rejections: Mutex::default(),
            activity: Mutex::new(Activity::new(&activity_hasher, started_at)),
            activity_hasher,
            trends,
            latency_steps: Mutex::new([totals.clone(), totals]),
            failed_tries: Mutex::default(),
            quotas,
            started_at,
            unread_response_bytes: AtomicUsize::new(0),
            is_leaderless: AtomicBool::new(false),
        });
        calls.serve_peer_queries();
        calls.spawn_step_timer(stop.clone());
        calls
    }

    pub(crate) fn options(&self) -> &FrontendOptions {
        &self.options
    }

    /// Returns the effective limits of a namespace.
    pub(crate) fn limits(&self, namespace: &str) -> Limits {
        self.node.state().limits(namespace).into_owned()
    }

    pub(crate) fn passwords(&self) -> &PasswordRegistry {
        &self.passwords
    }

    pub(crate) fn node(&self) -> &Node {
        &self.node
    }

    pub(crate) fn health(&self) -> &NodeHealth {
        &self.health
    }

    /// Reports the loss of the leader to the waits that keep their queue position, because their clients have an id to
    /// retry with.
    pub(crate) fn end_resumable_waits(&self) {
        let generated = self.request_ids.client_id();
        self.wait_registry.notify_if(|(request, _)| request.client != generated, &WaitEnd::NoLeader);
        self.hold_subscribers.notify_all(&HoldUpdate::NoLeader);
    }

    /// Reports the loss of the leader to all waits. Those without a request id lose their queue position.
    pub(crate) fn end_all_waits(&self) {
        self.wait_registry.notify_all(&WaitEnd::NoLeader);
    }

    /// Reports the loss of the leader to all watches.
    pub(crate) fn end_watches(&self) {
        self.event_bus.notify_leader_lost();
    }

    pub(crate) fn set_leaderless(&self, is_leaderless: bool) {
        self.is_leaderless.store(is_leaderless, Ordering::Relaxed);
    }

    /// Responds to a client's liveness check. An error makes the client send its pending requests to another node.
    pub(crate) fn ping(&self) -> CallResult<()> {
        if !self.is_leaderless.load(Ordering::Relaxed) && !self.health.is_lagging() {
            return Ok(());
        }
        match self.health.readiness() {
            Readiness::NotReady(reason) | Readiness::Unavailable(reason) => Err(CallError::NotReady {
                reason: format!("{reason} (`leasehold cluster health` shows whether the cluster has a quorum)"),
            }),
            Readiness::Ready | Readiness::NoNewGrants(_) => Ok(()),
        }
    }

    /// Returns an error if the node is not accepting calls. The caller must not hold the state.
    fn check_health(&self) -> CallResult<()> {
        self.health.check().or_else(|_| {
            self.refresh_health();
            self.health.check()
        })
    }

    /// The caller must not hold the state: reading it a second time would deadlock with a waiting applier.
    fn refresh_health(&self) {
        self.health.refresh(|| self.node.readiness());
    }

    /// Streams report this with every message, so that clients can move to the leader.
    pub(crate) fn is_leader(&self) -> bool {
        *self.node.watch_leader().borrow() == Some(self.node.id())
    }
}
