//! Names the situations that a round has reached, so that tests can show that the checks had something to check.

use leasehold_state_machine::LossReason;

use super::call::{CallEnd, Method, MutexCall, Reply, Round, Wait};
use super::logged_hold::LoggedHold;

pub(super) fn reached(round: &Round, hold: &LoggedHold) -> Vec<&'static str> {
    let mut cases: Vec<_> = round.ended_calls().map(|(call, end)| case_of_call(round, hold, call, end)).collect();
    for span in &hold.spans {
        let is_cancelled = matches!(span.end, Some((_, LossReason::Cancelled)));
        let is_expired = matches!(span.end, Some((_, LossReason::Expired)));
        let is_cleaned_up = span.end.is_some_and(|(index, _)| !round.may_be_unlocked_by(index));
        cases.extend(match span.grant {
            _ if !round.request.is_repeatable() => None,
            Some(_) if is_cancelled && is_cleaned_up => Some("unconfirmed-grant-expired"),
            None if is_expired && span.was_wait_abandoned => Some("abandoned-wait-expired"),
            _ => None,
        });
        cases.extend(span.grant.and_then(|grant| grant.shortened_index).map(|_| "grant-shortened"));
    }
    if hold.spans.iter().filter(|span| span.grant.is_some()).count() > 1 {
        cases.push("granted-again");
    }
    cases
}

fn case_of_call(round: &Round, hold: &LoggedHold, call: &MutexCall, end: &CallEnd) -> &'static str {
    let span = hold.span_of(round.token());
    let was_granted = span.and_then(|span| span.grant).is_some_and(|grant| grant.index <= call.sent_index);
    let was_queued = span.is_some_and(|span| span.first_index <= call.sent_index);
    let was_unlocked = round.first_unlock().is_some_and(|unlocked| unlocked.at <= call.sent_at);
    let last_end = hold.spans.last().map(|span| span.end);
    match (call.method, &end.reply) {
        (Method::Lock, Reply::Ok(_)) if was_granted => "repeat-returned-grant",
        (Method::Lock, Reply::Ok(_)) if was_queued => "repeat-kept-position",
        (Method::Lock, Reply::Ok(_)) if end.at > call.sent_at.plus_ms(round.request.ttl_ms.into()) => {
            "locked-after-long-wait"
        }
        (Method::Lock, Reply::Ok(_)) => "locked",
        (Method::Lock, Reply::Busy) if round.request.wait == Wait::Try => "busy",
        (Method::Lock, Reply::Busy) => "busy-after-wait",
        (Method::Lock, Reply::Lost) if was_unlocked => "lock-lost-after-unlock",
        (Method::Lock, Reply::Lost) => "lock-lost",
        (Method::Lock, _) if round.request.is_repeatable() => "undecided",
        (Method::Lock, _) if matches!(last_end, Some(Some((_, LossReason::Cancelled)))) => "request-removed",
        (Method::Lock, _) if last_end.is_some() => "request-left-behind",
        (Method::Renew, Reply::Ok(_)) => "renewed",
        (Method::Renew, Reply::Lost) => "renew-lost",
        (Method::Unlock, Reply::Ok(_) | Reply::Lost) if span.is_none() => "unlocked-without-grant",
        (Method::Unlock, Reply::Ok(_)) if was_unlocked => "unlocked-again",
        (Method::Unlock, Reply::Ok(_)) if !call.has_handle => "unlocked-by-id",
        (Method::Unlock, Reply::Ok(_)) => "unlocked",
        (Method::Unlock, Reply::Lost) => "unlock-lost",
        _ => "undecided",
    }
}
