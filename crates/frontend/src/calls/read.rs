//! Reads of locks and tokens: linearizable, unless the caller asks for `stale` (M62).

use leasehold_proto::v1;
use leasehold_state_machine::{LISTED_MAX, LogTime, Refusal, Role, StateMachine};
use parking_lot::RwLockReadGuard;

use super::pages::{self, Page};
use super::{CallTime, Calls};
use crate::auth::Caller;
use crate::error::CallError;
use crate::{convert, validate};

/// Locks that are read while the tables are locked. Apply waits meanwhile.
pub(super) const CHUNK: usize = 16;

impl Calls {
    /// One lock.
    pub(crate) async fn get(
        &self,
        message: v1::GetRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::GetResponse, CallError> {
        let namespace = validate::namespace(message.namespace)?;
        validate::lock_name("name", &message.name)?;
        let clock = self.ready_to_read(message.stale, time, &caller, &namespace).await?;
        let (view, passed, revision) = {
            let state = self.readable(&caller, &namespace)?;
            let view = state.lock_head(&namespace, &message.name, LISTED_MAX);
            (view, passed(&state, clock), revision(&state))
        };
        let view = view.unwrap_or_else(|| convert::free_lock(namespace, message.name));
        let mut lock = [convert::lock(view.later(passed), revision)];
        self.mask_locks(&caller, &mut lock);
        Ok(v1::GetResponse { lock: lock.into_iter().next() })
    }

    /// A page of the locks of a namespace.
    pub(crate) async fn list(
        &self,
        message: v1::ListRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::ListResponse, CallError> {
        if message.longest_wait_first {
            return self.list_awaited(message, time, caller).await;
        }
        if message.all_namespaces {
            return Err(CallError::invalid("all_namespaces", "requires longest_wait_first"));
        }
        let namespace = validate::namespace(message.namespace)?;
        validate::prefix(&message.prefix)?;
        let size = validate::page_size(message.page_size)?;
        let mut after = pages::start(&message.page_token)?;
        let clock = self.ready_to_read(message.stale, time, &caller, &namespace).await?;
        let mut page = Page::new(size);
        while let Some(wanted) = page.wanted(CHUNK) {
            let (views, passed, revision) = {
                let state = self.readable(&caller, &namespace)?;
                // One more than wanted tells whether a page follows.
                let views = state.locks(&namespace, &message.prefix, after.as_deref(), wanted + 1);
                (views, passed(&state, clock), revision(&state))
            };
            let more = views.len() > wanted;
            after = views.iter().take(wanted).next_back().map(|view| view.name.clone()).or(after);
            page.fill(views.into_iter().take(wanted).map(|view| convert::lock(view.later(passed), revision)), more);
            tokio::task::consume_budget().await;
        }
        let (mut locks, more) = page.into_parts();
        self.mask_locks(&caller, &mut locks);
        let next = locks.last().filter(|_| more).map(|lock: &v1::LockInfo| pages::token(&lock.name));
        Ok(v1::ListResponse { locks, next_page_token: next.unwrap_or_default(), ..Default::default() })
    }

    /// Whether a token is the current one of a lock.
    pub(crate) async fn check_token(
        &self,
        message: v1::CheckTokenRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::CheckTokenResponse, CallError> {
        let namespace = validate::namespace(message.namespace)?;
        validate::lock_name("name", &message.name)?;
        let token = validate::token("token", message.token)?;
        let clock = self.ready_to_read(message.stale, time, &caller, &namespace).await?;
        let state = self.readable(&caller, &namespace)?;
        let view = state.check_token(&namespace, &message.name, token).later(passed(&state, clock));
        Ok(convert::token(view, revision(&state)))
    }

    /// Makes the reads after it linearizable, unless they are `stale`. Returns the leader's clock, if the leader told
    /// it.
    pub(super) async fn ready_to_read(
        &self,
        stale: bool,
        time: CallTime,
        caller: &Caller,
        namespace: &str,
    ) -> Result<Option<LogTime>, CallError> {
        // This node may not know yet that the caller was let in.
        if stale && self.readable(caller, namespace).is_ok() {
            return Ok(None);
        }
        let clock = self.barrier(time).await?;
        // A cluster that is restored would show itself as an empty one.
        if self.node.state().cluster().is_none() {
            return Err(Refusal::NotFounded.into());
        }
        Ok(clock)
    }

    /// The tables, for a caller that may read a namespace. Right and answer are of the same moment.
    pub(super) fn readable(
        &self,
        caller: &Caller,
        namespace: &str,
    ) -> Result<RwLockReadGuard<'_, StateMachine>, CallError> {
        let state = self.node.state();
        caller.check(&state, Role::Read, namespace)?;
        Ok(state)
    }
}

/// The milliseconds by which the leader's clock was ahead of the tables, which know only the time of their last entry.
/// Views subtract it from the times left, so that no caller counts on time that has passed.
pub(super) fn passed(state: &StateMachine, clock: Option<LogTime>) -> u64 {
    clock.map_or(0, |clock| state.now().ms_until(clock))
}

pub(super) fn revision(state: &StateMachine) -> u64 {
    state.applied().map_or(0, |entry| entry.index)
}
