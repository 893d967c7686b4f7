//! Checks the promises of mutex.proto against the log (C16).
//!
//! An entry takes effect when the first node applies it, so each call has an exact range of log indexes. A grant ends
//! once, for one reason, and every response must agree with that end. It follows that lost is final, and that a repeated
//! `Unlock` has the same result.

use std::time::Duration;

use leasehold_state_machine::LossReason;
use leasehold_testkit::clock::Moment;

use super::call::{CallEnd, Method, MutexCall, Protocol, Reply, Round, Wait};
use super::logged_hold::LoggedHold;

/// How long the result of an `Unlock` is repeated.
const UNLOCK_RETENTION: Duration = Duration::from_secs(60);
/// A wait may end this long before its gRPC deadline, so that the response arrives in time.
const DEADLINE_MARGIN_MS: u64 = 100;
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
    /// Returns the first broken promise.
    pub(super) fn find_problem(&self, is_fault_free: bool) -> Option<&'static str> {
        let problem = self.ended_calls().find_map(|(call, end)| self.check_call(call, end));
        problem.or_else(|| self.check_removal().filter(|_| is_fault_free))
    }

    /// Returns the situations that the round has reached.
    pub(super) fn cases(&self) -> Vec<&'static str> {
        let (mut cases, mut has_unlocked) = (Vec::new(), false);
        let ttl_ms = self.round.request.ttl_ms.into();
        for (call, end) in self.ended_calls() {
            let is_removed = matches!(self.hold.end(), Some((_, LossReason::Cancelled)));
            cases.push(match (call.method, &end.reply) {
                (Method::Lock, Reply::Ok(_)) if end.at > call.sent_at.plus_ms(ttl_ms) => "locked-after-long-wait",
                (Method::Lock, Reply::Ok(_)) => "locked",
                (Method::Lock, Reply::Busy) if self.round.request.wait == Wait::Try => "busy",
                (Method::Lock, Reply::Busy) => "busy-after-wait",
                (Method::Lock, _) if is_removed => "request-removed",
                (Method::Lock, _) if !self.hold.spans.is_empty() => "request-left-behind",
                (Method::Renew, Reply::Ok(_)) => "renewed",
                (Method::Renew, Reply::Lost) => "renew-lost",
                (Method::Unlock, Reply::Ok(_)) if has_unlocked => "unlocked-again",
                (Method::Unlock, Reply::Ok(_)) => "unlocked",
                (Method::Unlock, Reply::Lost) => "unlock-lost",
                _ => "undecided",
            });
            has_unlocked |= call.method == Method::Unlock;
        }
        cases
    }

    fn ended_calls(&self) -> impl Iterator<Item = (&MutexCall, &CallEnd)> {
        self.round.calls.iter().filter_map(|call| Some((call, call.end.as_ref()?)))
    }

    fn check_call(&self, call: &MutexCall, end: &CallEnd) -> Option<&'static str> {
        let reason_by = |index| self.hold.end().filter(|(ended, _)| *ended <= index).map(|(_, reason)| reason);
        match (call.method, &end.reply) {
            (_, Reply::Undecided(_) | Reply::Cancelled) => None,
            (_, Reply::Rejected(_)) => Some("a valid request was rejected"),
            (Method::Lock, Reply::Lost) | (Method::Renew | Method::Unlock, Reply::Busy) => {
                Some("a call failed with the code of another call")
            }
            (Method::Lock, Reply::Ok(success)) => match self.hold.grant {
                Some(grant) if grant.token == success.fencing_token && grant.index <= end.index => {
                    self.check_validity(end)
                }
                _ => Some("Lock succeeded without a grant"),
            },
            (Method::Lock, Reply::Busy) => self.check_wait(call, end),
            (Method::Renew, Reply::Ok(_)) if reason_by(call.sent_index).is_some() => {
                Some("Renew succeeded after the grant had ended")
            }
            (Method::Renew, Reply::Ok(_)) => self.check_validity(end),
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

    fn check_validity(&self, end: &CallEnd) -> Option<&'static str> {
        let (index, reason) = self.hold.end()?;
        let is_early =
            !matches!(reason, LossReason::Released | LossReason::Forced) && (self.applied_at)(index) < end.valid_until;
        is_early.then_some("a grant ended before valid_for_ms had passed")
    }

    fn check_wait(&self, call: &MutexCall, end: &CallEnd) -> Option<&'static str> {
        let margin_ms = if self.round.protocol == Protocol::Grpc { DEADLINE_MARGIN_MS } else { 0 };
        let is_early = match self.round.request.wait {
            Wait::Try => false,
            // The clock of a simulated host can be up to one step behind true time.
            Wait::ForMs(ms) => end.at.plus_ms(margin_ms + 1) < call.sent_at.plus_ms(ms),
            Wait::Unlimited => true,
        };
        is_early.then_some("Lock stopped waiting before its deadline")
    }

    fn is_unlock_retained(&self, end: &CallEnd) -> bool {
        let first = self.round.calls.iter().find(|call| call.method == Method::Unlock);
        first.is_none_or(|first| end.at.duration_since(first.sent_at) <= UNLOCK_RETENTION)
    }

    /// Checks that a failed `Lock` left nothing behind.
    fn check_removal(&self) -> Option<&'static str> {
        let (_, end) = self.ended_calls().next().filter(|_| self.round.token().is_none())?;
        let noticed_at = end.at.plus_ms(CANCEL_LATENCY_MS_MAX);
        // If the node responds before it notices the cancellation, the response is lost and the grant has to expire.
        let may_have_responded = end.reply != Reply::Busy
            && self.hold.grant.is_some_and(|grant| (self.applied_at)(grant.index) <= noticed_at);
        let removed_at = (self.applied_at)(self.hold.spans.last()?.end.map_or(u64::MAX, |(index, _)| index));
        (!may_have_responded && removed_at > noticed_at.plus_ms(REMOVAL_MS_MAX))
            .then_some("the request of a failed Lock was not removed at once")
    }
}
