//! The server: binds the APIs to their listeners, connects the node's events to waits and watches, and shuts down.
//!
//! One listener can carry several APIs, so the gRPC and HTTP servers (`grpc`, `http`) and their middleware (`origin`,
//! `plaintext`) are here, with what they share (`listener`, `outage`). `dapr` serves the listeners that carry only the
//! Dapr API.

mod contact;
mod dapr;
mod dapr_listeners;
mod grpc;
mod grpc_health;
mod http;
mod listener;
mod origin;
mod outage;
mod overflow;
mod plaintext;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use leasehold_consensus::clock::Clock;
use leasehold_consensus::{ApplyObserver, Node, runtime};
use leasehold_platform::net::{Listener, TlsPolicy};
use leasehold_platform::{descriptors, simulation};
use leasehold_proto::FILE_DESCRIPTOR_SET;
use leasehold_state_machine::{Event, EventKind, StateMachine};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::contact::{Contact, election_duration, monitor_lag, monitor_leader};
pub use self::dapr_listeners::{DaprAddresses, DaprListeners, ListenError};
use self::listener::CloseSignals;
use self::outage::Outage;
use crate::accept::connections::Acceptor;
use crate::accept::pool::{self, ConnectionPool};
use crate::calls::context::{CallContext, HealthMonitor, PeerQueryHandler};
use crate::calls::locks::{HoldSubscribers, HoldUpdate, SubscriptionKey, WaitEnd, WaitRegistry};
use crate::calls::{Calls, EventConsumers};
use crate::dapr::AppIdMonitor;
use crate::http::{console, v1};
use crate::metrics::{self, Api};
use crate::options::{DaprOptionsError, FrontendOptions, FrontendOptionsError};
use crate::redis::{Assignments, RejectedCommands};
use crate::watch::EventBus;
use crate::{quota, redis};

/// The client-facing server of one node.
///
/// The node needs the frontend's observer in order to start. Create the frontend, start the node with
/// [`Frontend::observer`], and then pass the node to [`Frontend::run`].
#[derive(Debug)]
pub struct Frontend {
    options: Arc<FrontendOptions>,
    consumers: EventConsumers,
    app_ids: Arc<AppIdMonitor>,
}

/// The bound ports that a frontend serves.
#[derive(Debug)]
pub struct Listeners {
    /// The gRPC listener.
    pub grpc: Listener,
    /// The HTTP listener.
    pub http: Listener,
    /// The listeners that are dedicated to the Dapr API.
    pub dapr: DaprListeners,
    /// The Redis listeners, or `None` if the Redis API is disabled.
    pub redis: Option<redis::RedisListeners>,
}

/// An error that prevents a frontend from starting.
#[derive(Debug, thiserror::Error)]
pub enum FrontendError {
    /// An invalid option.
    #[error(transparent)]
    Options(#[from] FrontendOptionsError),
    /// An invalid Dapr option.
    #[error(transparent)]
    Dapr(#[from] DaprOptionsError),
    /// The embedded protobuf descriptors cannot be decoded. This indicates a broken build.
    #[error("server reflection: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
}

type ServerFuture = BoxFuture<'static, Result<(), FrontendError>>;

/// Forwards applied events to waits and watches, and enforces TLS on the peer port.
#[derive(Debug)]
struct FrontendObserver {
    consumers: EventConsumers,
    app_ids: Arc<AppIdMonitor>,
    security: Option<TlsPolicy>,
}

impl FrontendObserver {
    /// Rejects plaintext peers while access tokens are required. Anyone who can reach a plaintext peer port can write
    /// to the log without a token.
    fn enforce_peer_tls(&self, state: &StateMachine) {
        let required = state.is_token_required();
        if self.security.as_ref().is_some_and(|security| security.set_peers_require_tls(required)) {
            if required {
                warn!(
                    "tokens are required, so the peer port now accepts only TLS: restart this node with --plaintext \
                     deny once its clients no longer need plaintext"
                );
            } else {
                info!("tokens are not required, so the peer port also accepts plaintext");
            }
        }
    }
}

impl ApplyObserver for FrontendObserver {
    fn on_applied(&self, events: Vec<Event>, state: &StateMachine) {
        self.enforce_peer_tls(state);
        crate::grant_log::log_applied(&events);
        self.app_ids.on_applied(&events, state);
        self.consumers.waits.on_applied(&events);
        self.consumers.hold_subscribers.on_applied(&events);
        self.consumers.event_bus.on_applied(events, state);
    }

    fn count_local_waits(&self, events: &[Event]) -> usize {
        let is_local = |event: &&Event| match event.kind {
            EventKind::Granted { request, attempt, .. } | EventKind::WaitEnded { request, attempt, .. } => {
                self.consumers.hold_subscribers.contains(SubscriptionKey::Request(request))
                    || self.consumers.waits.contains((request, attempt))
            }
            _ => false,
        };
        events.iter().filter(is_local).count()
    }

    fn has_subscribers(&self) -> bool {
        self.consumers.event_bus.has_subscribers()
            || !self.consumers.hold_subscribers.is_empty()
            || !self.consumers.waits.is_empty()
    }

    fn reset(&self, state: &StateMachine) {
        self.enforce_peer_tls(state);
        self.consumers.waits.resync(state);
        self.consumers.hold_subscribers.notify_all(&HoldUpdate::Unknown);
        self.consumers.event_bus.reset(state);
    }
}

impl Frontend {
    /// Validates the options and creates a frontend.
    pub fn new(options: FrontendOptions) -> Result<Self, FrontendError> {
        Self::with_clock(options, Clock::system())
    }

    /// Like `new`, but dates the history of locks with `clock`, which must not run slower than the node's.
    pub fn with_clock(mut options: FrontendOptions, clock: Clock) -> Result<Self, FrontendError> {
        options.validate()?;
        options.dapr.validate()?;
        let room = quota::connections_max(options.memory_limit_bytes()).min(descriptors::connections_max());
        options.connections_max = options.connections_max.min(room);
        if !simulation::is_running() {
            // The recorder calibrates the CPU clock against the real clock, which a simulation does not have.
            metrics::install_recorder();
        }
        let (waits, hold_subscribers) = (WaitRegistry::new(options.waits_max), HoldSubscribers::new(options.waits_max));
        let event_bus = EventBus::new(&options, clock);
        let app_ids = Arc::new(AppIdMonitor::new(&options.dapr));
        Ok(Self {
            options: Arc::new(options),
            consumers: EventConsumers { waits, hold_subscribers, event_bus },
            app_ids,
        })
    }

    /// Returns the observer to start the node with. It forwards applied events to this frontend's waits and watches.
    #[must_use]
    pub fn observer(&self) -> Arc<dyn ApplyObserver> {
        Arc::new(FrontendObserver {
            consumers: self.consumers.clone(),
            app_ids: Arc::clone(&self.app_ids),
            security: self.options.security.clone(),
        })
    }

    /// Serves clients until `shutdown` is canceled and the Redis clients have moved to other nodes. Then responds to
    /// the received requests, fails waits with UNAVAILABLE and ends streams. Connections that are still open
    /// after `shutdown_timeout` are aborted. The node itself keeps running.
    pub async fn run(self, listeners: Listeners, node: Node, shutdown: CancellationToken) -> Result<(), FrontendError> {
        self.run_boxed(listeners, node, shutdown).await
    }

    /// Boxed, so that the servers are compiled only in this crate, and not again in each crate that awaits them.
    fn run_boxed(self, listeners: Listeners, node: Node, shutdown: CancellationToken) -> ServerFuture {
        Box::pin(self.serve(listeners, node, shutdown))
    }

    async fn serve(self, listeners: Listeners, node: Node, shutdown: CancellationToken) -> Result<(), FrontendError> {
        let Self { options, consumers, app_ids } = self;
        let EventConsumers { waits, hold_subscribers, event_bus } = consumers.clone();
        // The guards also stop everything when the start fails, or this future is dropped.
        let shutdown = shutdown.child_token();
        let _shutdown_guard = shutdown.clone().drop_guard();
        // Stops the servers. The Redis server cancels it once it has drained.
        let stop = if listeners.redis.is_some() { CancellationToken::new() } else { shutdown.clone() };
        let _stop_guard = stop.clone().drop_guard();
        // Stops the background tasks. They outlive `stop`, because in-flight calls still need them.
        let background = CancellationToken::new();
        let _background_guard = background.clone().drop_guard();
        // Aborts all connections.
        let abort = CancellationToken::new();
        let _abort_guard = abort.clone().drop_guard();

        let monitor = HealthMonitor::new();
        let health = monitor.health();
        let context = CallContext::start(node.clone(), Arc::clone(&options), health.clone(), background.clone());
        let rejections = Arc::<RejectedCommands>::default();
        let assignments = Arc::<Assignments>::default();
        let calls = Calls::start(Arc::clone(&context), consumers, vec![rejections.clone(), app_ids], &background);
        let query_handlers: [Arc<dyn PeerQueryHandler>; _] =
            [calls.statistics.clone(), calls.admin.clone(), rejections.clone(), assignments.clone()];
        context.serve_peer_queries(&query_handlers);
        let dapr_locks = crate::dapr::DaprLocks::new(Arc::clone(&context), Arc::clone(&calls.locks));
        let grpc_routes = grpc::standard_routes(&[FILE_DESCRIPTOR_SET], &health, &stop)?;
        let grpc_routes = crate::grpc::add_services(grpc_routes, Arc::clone(&calls), stop.clone())
            .add_service(crate::dapr::grpc_service(Arc::clone(&dapr_locks), None));

        runtime::spawn(Arc::clone(&event_bus).run());
        runtime::spawn(metrics::run_upkeep(background.clone()));
        let signals = CloseSignals { stop: stop.clone(), outage: Outage::default() };
        let cluster_contact = Arc::<redis::ClusterConnectivity>::default();
        let contact = monitor_contact(Arc::clone(&calls), Arc::clone(&cluster_contact), signals.outage.clone());
        runtime::spawn(stop.clone().run_until_cancelled_owned(contact));
        let node_pool = ConnectionPool::for_node(options.connections_max);
        let redis_pool = options.redis.connections_max.map(ConnectionPool::for_redis);
        let pools: Vec<_> = redis_pool.into_iter().chain([Arc::clone(&node_pool)]).collect();
        runtime::spawn(stop.clone().run_until_cancelled_owned(pool::report_health(node.clone(), pools.clone())));
        let http_router = crate::http::router(Arc::clone(&calls), Arc::clone(&node_pool));
        #[cfg(feature = "failpoints")]
        let http_router = http_router.merge(crate::http::failpoints::routes());
        let dapr_routes = crate::dapr::routes(Arc::clone(&dapr_locks), health.clone(), None);
        let lock_routes = v1::routes(Arc::clone(&calls)).merge(dapr_routes);
        let http_router = http_router.merge(plaintext::with_tls_check(options.security.as_ref(), lock_routes));
        // The console's files are public. They load under any host name, so that the page can explain a rejection.
        let http_router = plaintext::with_tls_check(options.security.as_ref(), console::router())
            .merge(origin::with_origin_check(http_router, &options));
        // Redis clients do not retry a rejected command, so calls are accepted until their connections have closed.
        let redis_closed = abort.child_token();
        runtime::spawn(monitor.run(node, shutdown.clone(), redis_closed.clone()));

        let connections =
            |api, listener| Acceptor::new(api, listener, node_pool.clone(), context.clone(), abort.clone());
        let grpc = grpc::serve(connections(Api::Grpc, listeners.grpc), grpc_routes, context.clone(), signals.clone());
        let http = http::serve(connections(Api::Http, listeners.http), http_router, context.clone(), signals.clone());
        let dapr = dapr::serve(listeners.dapr, &dapr_locks, &health, connections, &signals)?;

        let redis = async {
            if let Some(listeners) = listeners.redis {
                let parts = redis::RedisParts {
                    call_context: Arc::clone(&context),
                    locks: Arc::clone(&calls.locks),
                    reads: Arc::clone(&calls.reads),
                    statistics: Arc::clone(&calls.statistics),
                    rejections,
                    assignments,
                    pools,
                };
                redis::serve(listeners, parts, cluster_contact, &shutdown, &stop, &abort).await;
            }
            redis_closed.cancel();
        };

        let serve = async { tokio::join!(grpc, http, dapr, redis) };
        let shutdown_timeout = async {
            stop.cancelled().await;
            info!("frontend stopping");
            waits.close(&WaitEnd::Stopping);
            hold_subscribers.close(&HoldUpdate::Unknown);
            event_bus.close();
            tokio::time::sleep(options.shutdown_timeout).await;
        };
        tokio::select! {
            _ = serve => {}
            () = shutdown_timeout => {
                warn!(after = ?options.shutdown_timeout, "shutdown timed out: aborting in-flight requests");
            }
        }
        event_bus.close();
        Ok(())
    }
}

/// Makes clients fail over from a node that no longer follows its cluster. Calls that can resume on another node end
/// first. Those that would lose their queue position or their connection get `no_leader_timeout`.
async fn monitor_contact(calls: Arc<Calls>, redis: Arc<redis::ClusterConnectivity>, outage: Outage) {
    let node = calls.context.node();
    let no_leader_timeout = calls.context.options().no_leader_timeout;
    let election = || election_duration(node.election_timeout()).min(no_leader_timeout);
    let end_resumable = |contact| match contact {
        Contact::Lost => {
            calls.locks.end_resumable_waits();
            calls.reads.end_watches();
        }
        // Only a watch can start without a leader. A new wait fails with an error that names the unreachable nodes.
        Contact::StillLost => calls.reads.end_watches(),
        Contact::Restored => {}
    };
    let end_others = |contact| {
        redis.set_connected(contact == Contact::Restored);
        if contact != Contact::Restored {
            calls.locks.end_all_waits();
        }
    };
    let send_clients_away = |contact| {
        outage.set_leaderless(contact != Contact::Restored);
        end_resumable(contact);
    };
    let fail_pings = |contact| calls.context.set_leaderless(contact != Contact::Restored);
    let report_stuck = async {
        let mut health = calls.context.health().clone();
        while health.changed().await {
            outage.set_stuck(health.is_lagging());
        }
    };
    tokio::join!(
        report_stuck,
        monitor_leader(node.watch_leader(), || node.election_timeout(), fail_pings),
        monitor_leader(node.watch_leader(), election, send_clients_away),
        monitor_lag(calls.context.health().clone(), end_resumable),
        monitor_leader(node.watch_leader(), || no_leader_timeout, end_others),
    );
}
