//! Notices Dapr calls that fall back to a store's default app id while sidecars use its namespace. The two then take
//! different locks for the same resource.
//!
//! The two kinds of call may reach different nodes, so each node derives them from the grants that it applies.

use futures_util::future::BoxFuture;
use leasehold_state_machine::{Event, EventKind, LogTime, Role, StateMachine};
use parking_lot::Mutex;
use tracing::warn;

use crate::auth::ClientContext;
use crate::calls::admin::{ApiReport, ApiReporter};
use crate::calls::context::CallContext;
use crate::metrics::Api;
use crate::options::{AppIdSource, DaprOptions, KeyPrefix, SEPARATOR};

/// The start of every lock name of a Dapr store.
const NAME_PREFIX: &str = "lock||";
/// How long a grant counts as current use.
const RECENT_MS: u64 = 60 * 60 * 1_000;
/// After a sighting, further grants of that kind are not examined for this long.
const SAMPLE_INTERVAL_MS: u64 = 1_000;

#[derive(Debug)]
pub(crate) struct AppIdMonitor(Vec<WatchedStore>);

#[derive(Debug)]
struct WatchedStore {
    name: String,
    namespace: String,
    /// The start of the lock names of calls that fall back.
    fallback_prefix: String,
    sightings: Mutex<Sightings>,
}

/// The latest grant of each kind.
#[derive(Debug, Default)]
struct Sightings {
    fallback: Option<LogTime>,
    sidecar: Option<LogTime>,
}

impl Sightings {
    fn are_both_recent(&self, now: LogTime) -> bool {
        [self.fallback, self.sidecar].iter().all(|time| time.is_some_and(|time| now < time.plus_ms(RECENT_MS)))
    }
}

impl AppIdMonitor {
    pub(crate) fn new(options: &DaprOptions) -> Self {
        let stores = options.stores.iter();
        let stores = stores.filter(|it| it.key_prefix == KeyPrefix::AppId && it.app_id_source != AppIdSource::Fixed);
        let watched = stores.filter_map(|store| {
            Some(WatchedStore {
                name: store.name.clone(),
                namespace: store.namespace.clone(),
                fallback_prefix: format!("{NAME_PREFIX}{}{SEPARATOR}", store.app_id.as_ref()?),
                sightings: Mutex::default(),
            })
        });
        Self(watched.collect())
    }

    pub(crate) fn on_applied(&self, events: &[Event], state: &StateMachine) {
        for store in &self.0 {
            for event in events {
                if let EventKind::Granted { grant, .. } = &event.kind
                    && let [lock] = &grant.grants[..]
                    && lock.name.starts_with(NAME_PREFIX)
                    && *event.namespace == store.namespace
                {
                    store.record_grant(&lock.name, state);
                }
            }
        }
    }
}

impl ApiReporter for AppIdMonitor {
    fn report<'a>(&'a self, context: &'a CallContext, client: &'a ClientContext) -> BoxFuture<'a, ApiReport> {
        let state = context.state();
        let readable = self.0.iter().filter(|store| client.check_role(&state, Role::Read, &store.namespace).is_ok());
        let affected = readable.filter(|store| store.sightings.lock().are_both_recent(state.now()));
        let warnings = affected.map(WatchedStore::warning).collect();
        Box::pin(std::future::ready(ApiReport { warnings, ..Default::default() }))
    }
}

impl WatchedStore {
    fn record_grant(&self, name: &str, state: &StateMachine) {
        let (now, mut sightings) = (state.now(), self.sightings.lock());
        let was_reported = sightings.are_both_recent(now);
        let (latest, apis) = if name.starts_with(&self.fallback_prefix) {
            (&mut sightings.fallback, &[Api::DaprGrpc, Api::DaprHttp][..])
        } else {
            (&mut sightings.sidecar, &[Api::Redis][..])
        };
        if latest.is_some_and(|time| now < time.plus_ms(SAMPLE_INTERVAL_MS)) {
            return;
        }
        // The metadata of a grant starts with the name of its API.
        let holders = state.get_lock_truncated(&self.namespace, name, 1).into_iter().flat_map(|lock| lock.holders);
        if holders
            .into_iter()
            .any(|holder| apis.iter().any(|api| holder.metadata.split(' ').next() == Some(api.name())))
        {
            *latest = Some(now);
        }
        if !was_reported && sightings.are_both_recent(now) {
            warn!(namespace = self.namespace, reason = self.warning(), "Dapr calls and sidecars use different app ids");
        }
    }

    fn warning(&self) -> String {
        let Self { name, namespace, fallback_prefix, .. } = self;
        format!(
            "calls to the Dapr store {name:?} fall back to the default app id and lock \"{fallback_prefix}…\", while \
             sidecars in namespace {namespace:?} use other names, so they do not exclude each other: give both the \
             same app id or key prefix (see docs/dapr.md)"
        )
    }
}
