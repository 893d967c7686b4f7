//! Starts watches, and ends them when their clients lose read access.

use std::sync::Arc;
use std::time::Duration;

use leasehold_consensus::Node;
use leasehold_proto::v1;
use leasehold_state_machine::{Rejection, Revision, Role, StateMachine};
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

use super::ReadCalls;
use super::revisions::{RevisionOffset, current_revision};
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, POLL_TIMEOUT_MAX, applied_index, redact_lease_ids};
use crate::error::{CallError, CallResult};
use crate::quota::SharePermit;
use crate::validate;
use crate::watch::{EventBus, WatchFilter, WatchTarget, WatchThrottle, Watcher};

/// The watch of a session gets progress messages this much less often. Every holder with a session has such a watch,
/// and needs the messages only to resume from a recent revision.
const SESSION_PROGRESS_FACTOR: u32 = 3;

/// A watch whose client is reauthorized whenever permissions change.
pub(crate) struct AuthorizedWatch {
    watcher: Watcher,
    revision_offset: RevisionOffset,
    node: Node,
    client: ClientContext,
    scope: WatchScope,
    /// Changes whenever any principal's permissions change.
    access_version: Receiver<u64>,
    event_bus: Arc<EventBus>,
    throttle: WatchThrottle,
    /// Set by the throttle to delay the next message.
    paused_until: Option<Instant>,
    _permit: SharePermit,
}

/// Determines which permission a watch requires.
enum WatchScope {
    Namespace(String),
    /// A session that has ended or is not open yet. Any authenticated client that has its id may watch it.
    Session,
}

impl WatchScope {
    fn from_filter(filter: &WatchFilter, state: &StateMachine) -> Self {
        let WatchTarget::Session(session) = filter.target else { return Self::Namespace(filter.namespace.clone()) };
        state.get_session(session).map_or(Self::Session, |session| Self::Namespace(session.namespace))
    }

    fn authorize(&self, client: &ClientContext, state: &StateMachine) -> CallResult<()> {
        match self {
            Self::Namespace(namespace) => client.check_role(state, Role::Read, namespace),
            Self::Session => client.check_authenticated(state),
        }
    }
}

impl ReadCalls {
    /// Starts a watch. `time` limits only the setup, not the watch itself.
    pub(crate) async fn watch(
        &self,
        message: v1::WatchRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<AuthorizedWatch> {
        self.context.check_health()?;
        let (filter, after) = validate::watch_request(message)?;
        // Subscribe to permission changes and to events before determining the start revision, so that nothing is
        // missed in between.
        let access_version = self.event_bus.access_version();
        let factor = if matches!(filter.target, WatchTarget::Session(_)) { SESSION_PROGRESS_FACTOR } else { 1 };
        let progress_interval = self.context.options().progress_interval.saturating_mul(factor);
        let mut watcher = Watcher::register(&self.event_bus, filter.clone(), progress_interval)?;
        let after = self.start_position(after, time).await?;
        let revision_offset = RevisionOffset::of(&self.context.state());
        let mut scope = WatchScope::from_filter(&filter, &self.context.state());
        if scope.authorize(&client, &self.context.state()).is_err() {
            // This node may not have applied the client's access grant yet.
            self.context.read_barrier(time).await?;
            let state = self.context.state();
            scope = WatchScope::from_filter(&filter, &state);
            scope.authorize(&client, &state)?;
        }
        let quota_class = self.context.quota_class(client.principal);
        let (_permit, throttle) =
            (self.watch_shares.try_acquire(quota_class)?, self.watch_throttles.throttle_for(quota_class));
        watcher.resume_after(after).await.map_err(|error| revision_offset.add_to_error(error))?;
        let (node, event_bus) = (self.context.node().clone(), Arc::clone(&self.event_bus));
        Ok(AuthorizedWatch {
            watcher,
            revision_offset,
            node,
            client,
            scope,
            access_version,
            event_bus,
            throttle,
            paused_until: None,
            _permit,
        })
    }

    /// Waits up to `wait` for the events after `message.after`. Returns them, and the revision to resume after.
    pub(crate) async fn poll_watch(
        &self,
        message: v1::WatchRequest,
        wait: Duration,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<(Vec<v1::WatchEvent>, v1::Revision)> {
        let is_resumed = message.after.is_some();
        let mut watch = self.watch(message, time, client).await?;
        let mut response = watch.next().await?;
        if is_resumed {
            watch.watcher.report_progress_at(time.started_at() + wait.min(POLL_TIMEOUT_MAX));
            response = watch.next().await?;
            // The watch ends with this response, so the throttle cannot delay a later one.
            watch.wait_for_throttle().await?;
        }
        let last_event = response.events.last().and_then(|event| event.revision);
        let revision = last_event.or(response.progress).or(response.from).expect("every message has a revision");
        Ok((response.events, revision))
    }

    /// Returns the log position after which a watch starts. Waits until this node has applied a revision that the
    /// client may have received from another node, and rejects a revision that this cluster has not issued.
    async fn start_position(&self, after: Option<Revision>, time: CallTiming) -> CallResult<Revision> {
        if let Some(position) = after.and_then(|after| self.applied_position(after)) {
            return Ok(position);
        }
        self.context.read_barrier(time).await?;
        // The revision offset is unknown until the cluster has an id.
        if self.context.state().cluster().is_none() {
            return Err(Rejection::NotBootstrapped.into());
        }
        let Some(revision) = after else {
            return Ok(Revision { index: applied_index(&self.context.state()), ordinal: u32::MAX });
        };
        self.applied_position(revision)
            .ok_or_else(|| CallError::FutureRevision { revision, latest: current_revision(&self.context.state()) })
    }

    /// Returns the log position of a client's revision, if this node has applied it.
    fn applied_position(&self, revision: Revision) -> Option<Revision> {
        let applied_index = *self.context.node().watch_applied().borrow();
        let state = self.context.state();
        let position = RevisionOffset::of(&state).subtract_from(revision)?;
        (state.cluster().is_some() && position.index <= applied_index).then_some(position)
    }
}

impl AuthorizedWatch {
    /// Selects other locks of the watch's namespace. See [`Watcher::set_target`].
    pub(crate) fn set_target(&mut self, target: WatchTarget) {
        let stays_in_scope =
            matches!(self.scope, WatchScope::Namespace(_)) && !matches!(target, WatchTarget::Session(_));
        assert!(stays_in_scope, "the watch was authorized for one namespace");
        self.watcher.set_target(target);
    }

    async fn wait_for_throttle(&mut self) -> CallResult<()> {
        if let Some(until) = self.paused_until {
            // Yield even if the pause is over, so that a watch that always has events does not starve other tasks.
            tokio::task::yield_now().await;
            tokio::select! {
                biased;
                () = self.event_bus.closed() => return Err(CallError::Stopping),
                () = tokio::time::sleep_until(until) => self.paused_until = None,
            }
        }
        Ok(())
    }

    /// Returns the next message. No event is lost if the future is dropped before it resolves.
    pub(crate) async fn next(&mut self) -> CallResult<v1::WatchResponse> {
        self.wait_for_throttle().await?;
        let mut message = loop {
            tokio::select! {
                biased;
                Ok(()) = self.access_version.changed() => self.reauthorize()?,
                message = self.watcher.next() => {
                    break message.map_err(|error| self.revision_offset.add_to_error(error))?;
                }
            }
        };
        // A permission change is published before the events that follow it. If the message contains such events, this
        // check therefore sees the change.
        if self.access_version.has_changed().unwrap_or_default() {
            self.access_version.mark_unchanged();
            self.reauthorize()?;
        }
        redact_lease_ids(&self.node.state(), &self.client, message.events.iter_mut().map(|event| &mut event.lease));
        self.revision_offset.add_to_response(&mut message);
        self.paused_until = self.throttle.charge(message.events.len());
        Ok(message)
    }

    fn reauthorize(&self) -> CallResult<()> {
        let state = self.node.state();
        self.scope.authorize(&self.client, &state).inspect_err(|error| self.client.audit_if_denied(error, "watch"))
    }
}
