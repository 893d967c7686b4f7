//! Cancels waits for good (RULES.md, M150 and M151).
//!
//! A client whose wait has merely ended sends its request again, and is queued again. A cancelled wait therefore leaves
//! a rejection, which every client passes to its caller, and which no later attempt replaces.

use super::state::{ClientIdentity, StateMachine};
use crate::tables::keys::{LockKey, QueueKey, WaiterId};
use crate::tables::rows::{Claim, RecordedRejection, Request, RequestState};
use crate::{CANCELLED_WAITS_MAX, CancelWaits, LossReason, Outcome, Principal, Rejection, RequestId, validate};

/// A queued request that [`StateMachine::waits_of_owner_in_chunk`] has found. Sorts in queue order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OwnedWait {
    key: QueueKey,
    pub request: RequestId,
    /// Whether the client may cancel it.
    pub is_permitted: bool,
}

impl StateMachine {
    /// Ends all the waits before any lock is granted, so that none of them gets a lock through the end of another.
    pub(super) fn cancel_waits(&mut self, cancel: &CancelWaits) -> Result<Outcome, Rejection> {
        validate::check_existing_lock(&cancel.namespace, &cancel.name)?;
        validate::check_count("requests", cancel.requests.len(), CANCELLED_WAITS_MAX)?;
        let by = match self.identity {
            ClientIdentity::Principal(principal_id) => self.tables.access().expect_entry(principal_id).name.clone(),
            _ => String::new(),
        };
        let rejection = Rejection::WaitCancelled { name: cancel.name.clone(), by };
        let lock = LockKey::new(&cancel.namespace, &cancel.name);
        for &id in &cancel.requests {
            let Some(waiter) = self.tables.waiter_in_queue(id, &lock) else { continue };
            self.end_waiter(waiter, LossReason::Cancelled, false);
            // Without a record, the id is below its client's low-water mark, which rejects it.
            if let Some(ended) = self.tables.requests().get(&id).cloned() {
                self.record_cancelled_wait(id, &ended, rejection.clone());
            }
        }
        let is_cancelled =
            |id: &&RequestId| self.tables.requests().get(id).is_some_and(|it| it.state.cancellation().is_some());
        let count = cancel.requests.iter().filter(is_cancelled).count();
        Ok(Outcome::WaitsCancelled(count.try_into().expect("the number of requests was checked")))
    }

    /// Rejects an attempt of a request whose wait was cancelled.
    pub(super) fn check_not_cancelled(&mut self, id: RequestId, existing: &Request) -> Result<(), Rejection> {
        let Some(rejection) = existing.state.cancellation() else { return Ok(()) };
        self.record_cancelled_wait(id, existing, rejection.clone());
        Err(rejection.clone())
    }

    fn record_cancelled_wait(&mut self, id: RequestId, existing: &Request, rejection: Rejection) {
        let (rejection, until) = (Box::new(RecordedRejection::Rejected(rejection)), self.long_retention_deadline(id));
        let state = RequestState::Rejected { rejection, until };
        self.tables.upsert_request(id, Request::new(existing.attempt, existing.body_hash, state));
    }

    /// Returns the requests in this chunk of the waiters that `owner` has queued for a lock. See [`super::contention`]
    /// for chunks. Not used by `apply`.
    #[must_use]
    pub fn waits_of_owner_in_chunk(
        &self,
        principal: Option<&Principal>,
        (namespace, name): (&str, &str),
        owner: &str,
        chunk_index: usize,
    ) -> Option<Vec<OwnedWait>> {
        let (lock, identity) = (LockKey::new(namespace, name), self.identify_client(principal));
        let waiters = self.tables.waiters().iter_chunk(chunk_index)?.map(|(id, waiter)| (*id, &waiter.claim));
        let found =
            waiters.filter(|(_, claim)| claim.mode_of(&lock).is_some() && *self.tables.owner_of(claim) == *owner);
        let to_wait = |(id, claim): (WaiterId, &Claim)| OwnedWait {
            key: claim.queue_key(id),
            request: claim.request,
            is_permitted: identity.clone().and_then(|identity| self.check_waiter_owner(identity, id)).is_ok(),
        };
        Some(found.map(to_wait).collect())
    }
}
