//! `Hold` and `EndHold`: an acquire that is repeated for as long as its client wants the locks.

use leasehold_state_machine::{
    Acquire, Attempt, Denied, EARLY_RELEASES_SHARE, EndHold, Ended, FencingToken, Hold, LEVEL_HOLD_ORDER, LeaseRequest,
    LossReason, Outcome, REMEMBER_EARLY_RELEASE_MS, Refusal, Released, RenewLease, Renewed, RequestId, Wait,
};

use crate::rows::{Body, GrantLease, Record, RequestState};
use crate::{Model, invalid};

impl Model {
    pub(crate) fn hold(&mut self, hold: &Hold) -> Outcome {
        let asked = &hold.acquire;
        let LeaseRequest::Hold { ttl_ms } = asked.lease else { return invalid("lease") };
        let id = asked.request;
        self.touch_request(id);
        self.hand_over();
        let known = self.tables.records.get(&id).cloned();
        if let Some(record) = &known {
            if self.is_of_another(record, asked) {
                return Outcome::Refused(Refusal::BodyMismatch);
            }
            match &record.state {
                RequestState::Granted { .. } => return self.hold_on(id, ttl_ms),
                RequestState::Ended { ended, .. } if record.attempt == Attempt::MAX || ended.token.is_some() => {
                    self.end_for_good(id, record.body.clone(), *ended);
                    return Outcome::Ended(*ended);
                }
                _ => {}
            }
        }
        if let Some(token) = hold.token {
            // It had the locks, so it must not get them anew.
            let lock = self.tables.losses.lock_of(token.0);
            let reason = lock.and_then(|lock| self.why_lost(lock, token.0));
            let name = asked.locks.first().map_or_else(String::new, |lock| lock.name.clone());
            return Outcome::Refused(Refusal::NotHeld { token, name, reason });
        }
        if let Some(record) = known.as_ref().filter(|_| self.level >= LEVEL_HOLD_ORDER) {
            return self.by_send(asked, ttl_ms, record);
        }
        let attempt = match (asked.attempt, known) {
            (attempt, Some(record)) if attempt == 0 || matches!(asked.wait, Wait::For { .. }) => {
                record.attempt.saturating_add(1).min(Attempt::MAX - 1)
            }
            (0, None) => 1,
            (attempt, _) => attempt,
        };
        if attempt == Attempt::MAX {
            return invalid("send");
        }
        self.acquire(&Acquire { attempt, ..asked.clone() })
    }

    /// A further request for locks that the hold does not have. One with a lower `send` than the record's decides nothing.
    fn by_send(&mut self, asked: &Acquire, ttl_ms: u64, record: &Record) -> Outcome {
        if asked.attempt == Attempt::MAX {
            return invalid("send");
        }
        let decides = asked.attempt == 0 || asked.attempt >= record.attempt;
        let newest = Acquire { attempt: asked.attempt.max(record.attempt), ..asked.clone() };
        let number = match (&record.state, decides) {
            (RequestState::Waiting(number), _) => *number,
            (RequestState::Ended { .. }, false) => {
                return Outcome::Refused(Refusal::Superseded { attempt: asked.attempt, by: record.attempt });
            }
            (RequestState::Ended { .. }, true) => return self.acquire_new(&newest),
            (_, true) if asked.attempt != record.attempt || asked.wait != Wait::Try => {
                return self.acquire_new(&newest);
            }
            _ => return self.acquire(&newest),
        };
        if let Some(refused) = self.refuse_bad(&self.check_acquire(&newest)) {
            return refused;
        }
        if let Wait::For { wait_ms } = asked.wait {
            self.tables.rearm(number, self.tables.waiters[&number].deadline.max(self.now + wait_ms));
        } else if decides {
            self.end_wait(number, LossReason::Cancelled, false);
            self.hand_over();
            let held = self.tell_held(&newest);
            self.tables.records.get_mut(&asked.request).expect("it was recorded").body.clone_from(&record.body);
            return held;
        }
        if decides {
            self.tables.waiters.get_mut(&number).expect("it waits").claim.grant_lease = GrantLease::Hold { ttl_ms };
        }
        self.tables.set_record(asked.request, Record { attempt: newest.attempt, ..record.clone() });
        self.refresh_mark(asked.request.client, asked.lowest_unanswered);
        self.tell_queued(number)
    }

    fn hold_on(&mut self, id: RequestId, ttl_ms: u64) -> Outcome {
        let renewal = RenewLease { lease: self.granted(id).lease, ttl_ms: Some(ttl_ms), exact: None };
        match self.cannot_renew(&renewal) {
            None => self.renew_one(&renewal),
            Some(Renewed::TtlOutOfRange { .. }) => return invalid("ttl_ms"),
            Some(_) => return Outcome::Refused(Refusal::Denied(Denied::NotOwner)),
        };
        Outcome::Granted(self.granted(id))
    }

    pub(crate) fn end_hold(&mut self, end: EndHold) -> Outcome {
        let id = end.request;
        if id.counter == 0 {
            return invalid("request_id.counter");
        }
        self.touch_request(id);
        self.hand_over();
        let known = self.tables.records.get(&id).cloned();
        let mut ended = Ended { reason: LossReason::Released, token: None };
        match known.as_ref().map(|record| &record.state) {
            None => {
                if let Some(refused) = self.no_room(id) {
                    return refused;
                }
            }
            Some(RequestState::Waiting(number)) => self.end_wait(*number, LossReason::Released, false),
            Some(RequestState::Granted { first }) => {
                for token in self.tokens_of(id) {
                    self.end_grant(token, LossReason::Released, "");
                }
                ended.token = Some(FencingToken(*first));
            }
            Some(RequestState::Ended { ended: before, .. }) if before.token.is_some() => ended = *before,
            Some(RequestState::Ended { .. } | RequestState::Held { .. } | RequestState::Refused { .. }) => {}
        }
        let body = known.and_then(|record| record.body);
        let was_seen = body.is_some() || self.level < LEVEL_HOLD_ORDER;
        self.end_for_good(id, body, ended);
        let by_release = ended.reason == LossReason::Released;
        let reason = (!by_release).then_some(ended.reason);
        Outcome::Released(vec![Released { released: by_release && was_seen, reason, still_held: false }])
    }

    /// No attempt comes after the last one that there can be.
    fn end_for_good(&mut self, id: RequestId, body: Option<Body>, ended: Ended) {
        if self.mark_above(id).is_none() {
            let mut until = self.remember_until();
            if body.is_none() && self.level >= LEVEL_HOLD_ORDER {
                let has_room = self.tables.records.len() < self.bounds.requests_max / EARLY_RELEASES_SHARE;
                let before = self.tables.records.get(&id).and_then(|record| record.state.until());
                until = if has_room { self.now + REMEMBER_EARLY_RELEASE_MS } else { until.max(before.unwrap_or(0)) };
            }
            let state = RequestState::Ended { ended, until };
            self.put_record(id, Attempt::MAX, body, state);
        }
        self.refresh_mark(id.client, 0);
    }
}
