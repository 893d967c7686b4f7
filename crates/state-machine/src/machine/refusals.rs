//! Refuses acquires, and remembers that.

use super::state::StateMachine;
use crate::tables::ledger::BodyHash;
use crate::tables::rows::{RememberedRefusal, Request, RequestState, Wanted};
use crate::{Acquire, HELD_HOLDERS_MAX, Held, HolderView, Outcome, Refusal};

impl StateMachine {
    /// Refuses a try because a lock is held. This is an ordinary answer.
    pub(super) fn refuse_as_held(&mut self, acquire: &Acquire, wanted: &[Wanted], body: BodyHash) -> Outcome {
        let state = RequestState::Held { until: self.remember_until() };
        self.record_request(acquire, Request::new(acquire.attempt, Some(body), state));
        Outcome::Held(self.held_answer(acquire, wanted))
    }

    /// Refuses the request and remembers the answer. A copy of this attempt, or a delayed earlier one, gets nothing
    /// even if things have changed, because no caller waits for it. A later attempt is tried anew. Of a long cycle only
    /// the first steps are remembered.
    pub(super) fn remember_refusal(
        &mut self,
        acquire: &Acquire,
        body: Option<BodyHash>,
        refusal: RememberedRefusal,
    ) -> Result<Outcome, Refusal> {
        let remembered = match &refusal {
            RememberedRefusal::Refused(_) => refusal.clone(),
            RememberedRefusal::Deadlock(deadlock) => RememberedRefusal::Deadlock(deadlock.to_repeat()),
        };
        let state = RequestState::Refused { refusal: Box::new(remembered), until: self.remember_until() };
        self.record_request(acquire, Request::new(acquire.attempt, body, state));
        match refusal {
            RememberedRefusal::Refused(refusal) => Err(refusal),
            RememberedRefusal::Deadlock(deadlock) => Ok(Outcome::Deadlock(deadlock)),
        }
    }

    /// The refusal for the first lock that is in use with another limit of permits.
    pub(super) fn limit_conflict(&self, wanted: &[Wanted]) -> Option<Refusal> {
        wanted.iter().find_map(|wanted| {
            let asked = wanted.mode.limit()?;
            let limit = self.tables.locks().get(&wanted.lock)?.conflicting_limit(wanted.mode)?;
            let name = wanted.lock.name().to_owned();
            Some(Refusal::LimitConflict { name, limit, asked })
        })
    }

    /// Describes the holders of the first lock that blocks the request, or of the first lock if none does.
    pub(super) fn held_answer(&mut self, acquire: &Acquire, wanted: &[Wanted]) -> Held {
        let holders_max = if self.held_bytes_left == 0 { 1 } else { HELD_HOLDERS_MAX };
        let held = self.describe_holders(acquire, wanted, holders_max);
        let said = |holder: &HolderView| holder.owner.len() + holder.metadata.len() + holder.value.len();
        let bytes = held.holders.iter().map(said).sum();
        self.held_bytes_left = self.held_bytes_left.saturating_sub(bytes);
        held
    }

    pub(super) fn describe_holders(&self, acquire: &Acquire, wanted: &[Wanted], holders_max: usize) -> Held {
        let asking = self.tables.lease_of_request(acquire.lease);
        let blocked = |wanted: &&Wanted| {
            self.tables.locks().get(&wanted.lock).is_some_and(|lock| !lock.admits_newcomer(wanted.mode))
        };
        let key = &wanted.iter().find(blocked).unwrap_or(&wanted[0]).lock;
        let lock = self.tables.locks().get(key);
        let tokens = lock.map_or(&[][..], |lock| lock.holders());
        let waiters = lock.map_or(0, |lock| lock.waiter_count());
        let holders = tokens.iter().take(holders_max).filter_map(|token| self.holder_view(*token));
        Held {
            name: key.name().to_owned(),
            holders: holders.map(|holder| HolderView { principal: String::new(), ..holder }).collect(),
            waiters: u32::try_from(waiters).unwrap_or(u32::MAX),
            by_self: asking.is_some_and(|lease| self.tables.holds(lease, key)),
            delay_left_ms: self.delay_left_ms(key),
        }
    }
}
