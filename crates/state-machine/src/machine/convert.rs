//! Converts a grant from shared to exclusive or vice versa without releasing the lock.

use super::grant_lookup::GrantStatus;
use super::state::StateMachine;
use crate::tables::change_tracker::BodyHash;
use crate::tables::keys::LockKey;
use crate::tables::rows::{RecordedRejection, RequestedLock};
use crate::validate::invalid_field;
use crate::{Acquire, Deadlock, DeadlockStep, FencingToken, Mode, Outcome, Rejection, Wait};

impl StateMachine {
    /// Converts a grant. A downgrade succeeds immediately. An upgrade waits only for the other holders, ahead of the
    /// queue.
    pub(super) fn convert_grant(
        &mut self,
        acquire: &Acquire,
        requested: Box<[RequestedLock]>,
        token: FencingToken,
        body_hash: BodyHash,
    ) -> Result<Outcome, Rejection> {
        let RequestedLock { lock: key, mode } = requested[0].clone();
        self.check_held(&key, token)?;
        let grant = self.tables.grants().get(&token).expect("a held token has a grant");
        match (grant.mode, mode) {
            (Mode::Shared, Mode::Exclusive) | (Mode::Exclusive, Mode::Shared) => {}
            (Mode::Permits { .. }, _) => {
                let problem = "semaphore permits cannot be converted, only shared and exclusive locks";
                return Err(invalid_field("locks[0].mode", problem));
            }
            _ => return Err(invalid_field("locks[0].mode", "the lock is already held in this mode")),
        }
        if grant.details.min_hold_ms > 0 {
            return Err(invalid_field("replaces", "a grant with a minimum hold cannot be converted"));
        }
        // Changing the actor would move the grant within the wait-for graph, and no search would detect a resulting
        // cycle.
        if acquire.actor.is_some() && acquire.actor.as_deref() != grant.details.actor() {
            let actor = grant.details.actor().unwrap_or("none");
            return Err(invalid_field("actor", format!("must be omitted or match the grant's actor ({actor})")));
        }
        self.expire_due_items_for(&requested);
        self.check_request_capacity(acquire.request)?;
        // Check again: the expiries above may have allowed another upgrade of this token to be granted.
        self.check_held(&key, token)?;
        let lock = self.tables.locks().get(&key).expect("a lock that is held exists");
        if mode == Mode::Shared || lock.admits_upgrade() {
            let claim = self.build_claim(acquire, requested);
            self.update_low_water_mark(acquire.request.client, acquire.lowest_unanswered);
            let granted = self.replace_grant(token, &claim, acquire.attempt, Some(body_hash));
            self.add_grants_to_history(&granted, 0);
            return Ok(Outcome::Granted(granted));
        }
        if acquire.wait == Wait::Try {
            return Ok(self.deny_try_lock(acquire, &requested, body_hash));
        }
        if let Some(deadlock) = self.find_upgrade_deadlock(acquire, &requested[0], token) {
            return self.record_rejection(acquire, Some(body_hash), RecordedRejection::Deadlock(deadlock));
        }
        let claim = self.build_claim(acquire, requested);
        self.start_wait(acquire, claim, body_hash)
    }

    fn check_held(&mut self, lock: &LockKey, token: FencingToken) -> Result<(), Rejection> {
        match self.resolve_grant(lock.namespace(), lock.name(), token)? {
            GrantStatus::Held => Ok(()),
            GrantStatus::Ended(reason) => Err(Rejection::NotHeld { token, name: lock.name().to_owned(), reason }),
        }
    }

    /// Returns a deadlock if another upgrade of the lock is already waiting. Two shared holders that both upgrade wait
    /// for each other, whether or not they name actors.
    fn find_upgrade_deadlock(
        &self,
        acquire: &Acquire,
        requested: &RequestedLock,
        token: FencingToken,
    ) -> Option<Deadlock> {
        let first = self.tables.locks().get(&requested.lock)?.pending_upgrade()?;
        let first = &self.tables.waiters().get(&first)?.claim;
        let step = |token: FencingToken, actor: Option<&str>| {
            let grant = self.tables.grants().get(&token)?;
            let actor = actor.or_else(|| grant.details.actor()).unwrap_or_default().to_owned();
            let (owner, name) = (grant.owner.to_string(), self.tables.lock_of(grant).name().to_owned());
            Some(DeadlockStep { lease: self.tables.lease_of(grant).key, actor, owner, name })
        };
        let cycle =
            vec![step(token, acquire.actor.as_deref())?, step(first.converted_token()?, first.details.actor())?];
        Some(Deadlock { cycle, more: 0 })
    }
}
