//! Converts a grant from shared to exclusive or back, without letting go of the lock.

use super::named::NamedGrant;
use super::state::StateMachine;
use crate::tables::keys::LockKey;
use crate::tables::ledger::BodyHash;
use crate::tables::rows::{RememberedRefusal, Wanted};
use crate::validate::invalid;
use crate::{Acquire, Deadlock, DeadlockStep, FencingToken, Mode, Outcome, Refusal, Wait};

impl StateMachine {
    /// A downgrade succeeds at once. An upgrade waits only for the other holders, ahead of the queue.
    pub(super) fn convert(
        &mut self,
        acquire: &Acquire,
        wanted: Box<[Wanted]>,
        token: FencingToken,
        body: BodyHash,
    ) -> Result<Outcome, Refusal> {
        let Wanted { lock: key, mode } = wanted[0].clone();
        self.check_held(&key, token)?;
        let grant = self.tables.grants().get(&token).expect("a held token has a grant");
        match (grant.mode, mode) {
            (Mode::Shared, Mode::Exclusive) | (Mode::Exclusive, Mode::Shared) => {}
            (Mode::Permits { .. }, _) => {
                return Err(invalid(
                    "locks[0].mode",
                    "semaphore permits cannot be converted, only shared and exclusive locks",
                ));
            }
            _ => return Err(invalid("locks[0].mode", "the lock is already held in this mode")),
        }
        // With another actor, the grant would change its place in the graph of waiting actors, and no search would see
        // whether that closes a cycle.
        if acquire.actor.is_some() && acquire.actor.as_deref() != grant.extras.actor() {
            let actor = grant.extras.actor().unwrap_or("none");
            return Err(invalid("actor", format!("must be omitted or match the grant's actor ({actor})")));
        }
        self.touch_locks(&wanted);
        self.check_room_for(acquire.request)?;
        // What has just ended may have let another upgrade of this token in.
        self.check_held(&key, token)?;
        let lock = self.tables.locks().get(&key).expect("a lock that is held exists");
        if mode == Mode::Shared || lock.admits_upgrade() {
            let claim = self.claim(acquire, wanted);
            self.refresh_mark(acquire.request.client, acquire.lowest_unanswered);
            return Ok(Outcome::Granted(self.replace_grant(token, &claim, acquire.attempt, Some(body))));
        }
        if acquire.wait == Wait::Try {
            return Ok(self.refuse_as_held(acquire, &wanted, body));
        }
        if let Some(deadlock) = self.second_upgrade(acquire, &wanted[0], token) {
            return self.remember_refusal(acquire, Some(body), RememberedRefusal::Deadlock(deadlock));
        }
        let claim = self.claim(acquire, wanted);
        self.start_wait(acquire, claim, body)
    }

    fn check_held(&mut self, lock: &LockKey, token: FencingToken) -> Result<(), Refusal> {
        match self.named_grant(lock.namespace(), lock.name(), token)? {
            NamedGrant::Held => Ok(()),
            NamedGrant::Gone(reason) => Err(Refusal::NotHeld { token, name: lock.name().to_owned(), reason }),
        }
    }

    /// Two shared holders that both wait to hold alone wait for each other, whether or not they name actors.
    fn second_upgrade(&self, acquire: &Acquire, wanted: &Wanted, token: FencingToken) -> Option<Deadlock> {
        let first = self.tables.locks().get(&wanted.lock)?.upgrade()?;
        let first = &self.tables.waiters().get(&first)?.claim;
        let step = |token: FencingToken, actor: Option<&str>| {
            let grant = self.tables.grants().get(&token)?;
            let actor = actor.or_else(|| grant.extras.actor()).unwrap_or_default().to_owned();
            let (owner, name) = (grant.owner.to_string(), self.tables.lock_of(grant).name().to_owned());
            Some(DeadlockStep { lease: self.tables.lease_of(grant).key, actor, owner, name })
        };
        let cycle = vec![step(token, acquire.actor.as_deref())?, step(first.converts()?, first.extras.actor())?];
        Some(Deadlock { cycle, more: 0 })
    }
}
