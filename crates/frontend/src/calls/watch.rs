//! Begins watches, and ends those whose callers have lost the right to them.

use std::sync::Arc;

use leasehold_consensus::Node;
use leasehold_proto::v1;
use leasehold_state_machine::{Revision, Role, StateMachine};
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

use super::masks::mask;
use super::read::revision;
use super::{CallTime, Calls};
use crate::auth::Caller;
use crate::error::CallError;
use crate::quota::Share;
use crate::validate;
use crate::watch::{EventHub, Filter, Target, Throttle, Watcher};

/// A watch of one caller.
pub(crate) struct Watch {
    watcher: Watcher,
    node: Node,
    caller: Caller,
    scope: Scope,
    /// Changes with each change of anybody's rights.
    access: Receiver<u64>,
    hub: Arc<EventHub>,
    throttle: Throttle,
    /// The next message waits until then.
    paused_until: Option<Instant>,
    _share: Share,
}

/// What the caller must have a right to.
enum Scope {
    Namespace(String),
    /// Who knows the id of a session that has ended, or of one that is yet to come, may watch for it.
    Session,
}

impl Scope {
    fn of(filter: &Filter, state: &StateMachine) -> Self {
        let Target::Session(session) = filter.target else { return Self::Namespace(filter.namespace.clone()) };
        state.session(session).map_or(Self::Session, |session| Self::Namespace(session.namespace))
    }

    fn check(&self, caller: &Caller, state: &StateMachine) -> Result<(), CallError> {
        match self {
            Self::Namespace(namespace) => caller.check(state, Role::Read, namespace),
            Self::Session => caller.check_known(state),
        }
    }
}

impl Calls {
    /// Begins a watch. `time` bounds only its beginning.
    pub(crate) async fn watch(
        &self,
        message: v1::WatchRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<Watch, CallError> {
        self.check_health()?;
        let (filter, after) = validate::watch(message)?;
        // Both begin before the first revision is known, so that the watch misses nothing meanwhile.
        let access = self.hub.access();
        let mut watcher = Watcher::register(&self.hub, filter.clone(), self.options.watch_progress)?;
        let after = match after {
            Some(after) => {
                self.applied_at_least(after, time).await?;
                after
            }
            None => {
                self.barrier(time).await?;
                Revision { index: revision(&self.node.state()), ordinal: u32::MAX }
            }
        };
        let mut scope = Scope::of(&filter, &self.node.state());
        if scope.check(&caller, &self.node.state()).is_err() {
            // This node may not know yet that the caller was let in.
            self.barrier(time).await?;
            let state = self.node.state();
            scope = Scope::of(&filter, &state);
            scope.check(&caller, &state)?;
        }
        let standing = self.standing(caller.principal);
        let (_share, throttle) = (self.quotas.watches.take(standing)?, self.quotas.events.of(standing));
        watcher.begin_after(after).await?;
        let (node, hub) = (self.node.clone(), Arc::clone(&self.hub));
        Ok(Watch { watcher, node, caller, scope, access, hub, throttle, paused_until: None, _share })
    }

    /// Waits until this node has applied the entry of a revision that another node told. Refuses a revision that the
    /// log does not reach: it is from another log, and its number will mean something else in this one.
    async fn applied_at_least(&self, after: Revision, time: CallTime) -> Result<(), CallError> {
        if *self.node.applied().borrow() < after.index {
            self.barrier(time).await?;
        }
        let applied = *self.node.applied().borrow();
        if applied < after.index { Err(CallError::RevisionAhead { revision: after, applied }) } else { Ok(()) }
    }
}

impl Watch {
    /// The next message. No event is lost if the future is dropped before it resolves.
    pub(crate) async fn next(&mut self) -> Result<v1::WatchResponse, CallError> {
        if let Some(until) = self.paused_until {
            // Even if the pause is over: a watch that always has events must let other tasks run.
            tokio::task::yield_now().await;
            tokio::select! {
                biased;
                () = self.hub.closed() => return Err(CallError::Stopping),
                () = tokio::time::sleep_until(until) => self.paused_until = None,
            }
        }
        let mut message = loop {
            tokio::select! {
                biased;
                Ok(()) = self.access.changed() => self.check()?,
                message = self.watcher.next() => break message?,
            }
        };
        // A change of rights is told before the events that follow it. So none of them is in the message unless this
        // sees the change.
        if self.access.has_changed().unwrap_or_default() {
            self.access.mark_unchanged();
            self.check()?;
        }
        mask(&self.node.state(), &self.caller, message.events.iter_mut().map(|event| &mut event.lease));
        self.paused_until = self.throttle.charge(message.events.len());
        Ok(message)
    }

    fn check(&self) -> Result<(), CallError> {
        self.scope.check(&self.caller, &self.node.state()).inspect_err(|error| self.caller.note(error, "watch"))
    }
}
