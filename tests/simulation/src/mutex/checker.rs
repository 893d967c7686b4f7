//! Checks the promises of mutex.proto against the log (C16).
//!
//! An entry takes effect when the first node applies it, so each call has an exact range of log indexes. A request
//! returns at most one grant, which ends once, for one reason, and every response must agree with that end. It follows
//! that lost is final, and that a repeated `Unlock` has the same result.

use std::time::Duration;

use leasehold_state_machine::{LossReason, UNSERVED_MS_MAX};
use leasehold_testkit::clock::Moment;

use super::call::{CallEnd, Method, MutexCall, Protocol, Reply, Round, Wait};
use super::invariants::{RETURNED_GRANTS_SURVIVE_CLEANUP, UNLOCK_IS_FINAL, check_after_unlock, check_returned_grant};
use super::logged_hold::{LoggedHold, Span};

const PROMISES_ARE_KEPT: &str = "C16 (Lock keeps its promises)";
/// How long the result of an `Unlock` is repeated.
const UNLOCK_RETENTION: Duration = Duration::from_secs(60);
/// A wait may end this share of its gRPC timeout early, so that the response arrives in time.
const DEADLINE_MARGIN_PERCENT: u64 = 19;
/// Without faults, a client's cancellation reaches its node within this time.
const CANCEL_LATENCY_MS_MAX: u64 = 30;
/// Without faults, the node then removes the request within this time. The shortest TTL is longer.
const REMOVAL_MS_MAX: u64 = 150;

pub(super) struct RoundChecker<'a> {
    pub(super) round: &'a Round,
    pub(super) hold: &'a LoggedHold,
    /// Returns the time at which an entry took effect.
    pub(super) applied_at: &'a dyn Fn(u64) -> Moment,
}

impl RoundChecker<'_> {
    /// Returns each violated invariant, with its first problem.
    pub(super) fn find_violations(&self, is_fault_free: bool) -> Vec<(&'static str, &'static str)> {
        let Self { round, hold, .. } = *self;
        let problems = [
            (RETURNED_GRANTS_SURVIVE_CLEANUP, check_returned_grant(round, hold)),
            (UNLOCK_IS_FINAL, check_after_unlock(round, hold)),
            (PROMISES_ARE_KEPT, self.find_broken_promise(is_fault_free)),
        ];
        problems.into_iter().filter_map(|(invariant, problem)| Some((invariant, problem?))).collect()
    }

    fn find_broken_promise(&self, is_fault_free: bool) -> Option<&'static str> {
        if self.hold.has_cleanup && self.hold.unserved_ms_max > UNSERVED_MS_MAX {
            return Some("an abandoned wait or an unconfirmed grant did not expire in time");
        }
        let problem = self.round.ended_calls().find_map(|(call, end)| self.check_call(call, end));
        problem.or_else(|| self.check_removal().filter(|_| is_fault_free))
    }

    /// Returns the span of the grant that the client received.
    fn returned_span(&self) -> Option<&Span> {
        self.hold.span_of(self.round.token())
    }

    fn check_call(&self, call: &MutexCall, end: &CallEnd) -> Option<&'static str> {
        let reason_by = |index| self.returned_span()?.end_reason_by(index);
        let earlier_unlock =
            self.round.first_unlock().filter(|first| first.at < call.sent_at && self.is_unlock_retained(end));
        match (call.method, &end.reply) {
            (_, Reply::Undecided(_) | Reply::Cancelled) => None,
            (_, Reply::Rejected(_)) => Some("a valid request was rejected"),
            (Method::Renew | Method::Unlock, Reply::Busy) => Some("a call failed with the code of another call"),
            (Method::Lock, Reply::Busy) if earlier_unlock.is_some() => Some("Lock was busy after its Unlock"),
            (Method::Lock, Reply::Busy) => self.check_wait(call, end),
            (Method::Lock, Reply::Lost) => self.check_lost_lock(end),
            (Method::Lock, Reply::Ok(success)) if Some(success.fencing_token) != self.round.token() => {
                Some("two copies of a Lock returned different grants")
            }
            (Method::Lock, Reply::Ok(_))
                if self.returned_span().and_then(|span| span.grant).is_none_or(|grant| grant.index > end.index) =>
            {
                Some("Lock succeeded without a grant")
            }
            (Method::Lock | Method::Renew, Reply::Ok(_)) if reason_by(call.sent_index).is_some() => {
                Some("a call succeeded after the grant had ended")
            }
            (Method::Lock | Method::Renew, Reply::Ok(_)) => self.check_validity(end),
            (Method::Unlock, _) if self.round.token().is_none() => earlier_unlock
                .is_some_and(|first| first.reply != end.reply)
                .then_some("a repeated Unlock had another result"),
            (Method::Unlock, Reply::Ok(_)) => (reason_by(end.index) != Some(LossReason::Released))
                .then_some("Unlock succeeded without releasing the lock"),
            (Method::Renew | Method::Unlock, Reply::Lost) => match reason_by(end.index) {
                None => Some("a lock that was still held was reported as lost"),
                Some(LossReason::Released) if call.method == Method::Unlock && self.is_unlock_retained(end) => {
                    Some("Unlock reported a lock that it had released as lost")
                }
                Some(_) => None,
            },
        }
    }

    /// A request that was only cleaned up queues again, so a loss needs an `Unlock` or a grant that counts (M137).
    fn check_lost_lock(&self, end: &CallEnd) -> Option<&'static str> {
        if !self.round.request.is_repeatable() {
            return Some("a call failed with the code of another call");
        }
        let grants = self.hold.spans.iter().filter(|span| span.grant.is_some());
        let mut reasons = grants.filter_map(|span| span.end_reason_by(end.index));
        let is_lost = self.round.may_be_unlocked_by(end.index) || reasons.any(|reason| reason != LossReason::Cancelled);
        (!is_lost).then_some("Lock failed as lost without an Unlock or the loss of a grant")
    }

    fn check_validity(&self, end: &CallEnd) -> Option<&'static str> {
        let (index, reason) = self.returned_span()?.end?;
        let is_early =
            !matches!(reason, LossReason::Released | LossReason::Forced) && (self.applied_at)(index) < end.valid_until;
        is_early.then_some("a grant ended before valid_for_ms had passed")
    }

    fn check_wait(&self, call: &MutexCall, end: &CallEnd) -> Option<&'static str> {
        let margin_percent = if self.round.protocol == Protocol::Grpc { DEADLINE_MARGIN_PERCENT } else { 0 };
        let is_early = match self.round.request.wait {
            Wait::Try => false,
            // The clock of a simulated host can be up to one step behind true time.
            Wait::ForMs(ms) => end.at.plus_ms((ms * margin_percent).div_ceil(100) + 1) < call.sent_at.plus_ms(ms),
            Wait::Unlimited => true,
        };
        is_early.then_some("Lock stopped waiting before its deadline")
    }

    fn is_unlock_retained(&self, end: &CallEnd) -> bool {
        let first = self.round.calls_of(Method::Unlock).next();
        first.is_none_or(|first| end.at.duration_since(first.sent_at) <= UNLOCK_RETENTION)
    }

    /// Checks that a request left nothing behind once all copies of its `Lock` had failed.
    fn check_removal(&self) -> Option<&'static str> {
        let span = self.hold.spans.last().filter(|_| self.round.token().is_none())?;
        let ends: Vec<_> = self.round.calls_of(Method::Lock).map(|call| call.end.as_ref()).collect::<Option<_>>()?;
        let end = ends.into_iter().max_by_key(|end| end.at)?;
        let noticed_at = end.at.plus_ms(CANCEL_LATENCY_MS_MAX);
        // If a node responds before it notices the cancellation, the response is lost and the grant has to expire.
        let (may_remain, kept_ms) = if self.round.request.is_repeatable() {
            (!self.hold.has_cleanup || span.grant.is_some_and(|grant| grant.renewed_index.is_some()), UNSERVED_MS_MAX)
        } else {
            let was_granted = span.grant.is_some_and(|grant| (self.applied_at)(grant.index) <= noticed_at);
            (end.reply != Reply::Busy && was_granted, 0)
        };
        let removed_at = (self.applied_at)(span.end.map_or(u64::MAX, |(index, _)| index));
        (!may_remain && removed_at > noticed_at.plus_ms(kept_ms + REMOVAL_MS_MAX))
            .then_some("the request of a failed Lock was not removed in time")
    }
}
