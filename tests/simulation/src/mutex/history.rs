//! Converts calls into the records of the common history.
//!
//! The request id of the hold, its lease and its slot come from the log. A `Lock` that returned neither a grant nor
//! busy has no record: as one with an unknown outcome, it would justify every later denial of its lock. It justifies
//! denials only while the log has its wait or grant.

use std::sync::Arc;

use leasehold_testkit::checker::UnrecordedGrant;
use leasehold_testkit::clock::Moment;
use leasehold_testkit::history::{
    Acquire, Api, Call, Record, Release, Renew, Response, observed_mode, observed_request,
};

use super::call::{Method, MutexCall, Reply, Round, Wait};
use super::logged_hold::{LoggedGrant, LoggedHold};
use crate::timeline::NAMESPACE;

/// The worker number of all these clients. No native client has it.
const WORKER: u32 = u32::MAX;

pub(super) fn records(round: &Round, hold: &LoggedHold) -> Vec<Record> {
    let lock: Arc<str> = qualified_name(round).into();
    let record = |invoked_at, completed_at, (call, response)| Record {
        worker: WORKER,
        api: Api::MutexService,
        lock: Arc::clone(&lock),
        invoked_at,
        first_sent_at: None,
        completed_at,
        call,
        response,
    };
    let grant = hold.span_of(round.token()).and_then(|span| span.grant);
    let calls = round.calls.iter().filter_map(|call| {
        let converted = convert(round, call, grant)?;
        let completed_at = call.end.as_ref().map(|end| end.at).filter(|_| converted.1 != Response::Unknown);
        // Any earlier copy may have acquired the grant, but its TTL counts from the copy that returned it.
        let is_grant = matches!(converted.1, Response::Granted { .. });
        let invoked_at = if is_grant { round.calls[0].sent_at } else { call.sent_at };
        Some(Record { first_sent_at: Some(call.sent_at), ..record(invoked_at, completed_at, converted) })
    });
    // The checks take the first record of a grant for the first response that showed it.
    let (mut grants, others): (Vec<_>, Vec<_>) = calls.partition(|record| record.as_grant().is_some());
    grants.sort_by_key(|record| record.completed_at);
    let unseen_renewal = grant.filter(|grant| was_renewed_unseen(round, grant)).map(|grant| {
        let lease = grant.lease.to_string().into();
        let renewal = Renew { lease, token: Some(grant.token), ttl_ms: round.request.ttl_ms.into() };
        record(round.calls[0].sent_at, None, (Call::Renew(renewal), Response::Unknown))
    });
    let uses = round.worked_at.iter().filter_map(|at| {
        let assumption = Call::AssumeHeld { token: grant?.token };
        Some(record(*at, Some(*at), (assumption, Response::Held)))
    });
    grants.into_iter().chain(others).chain(unseen_renewal).chain(uses).collect()
}

/// Returns whether a copy of the `Lock` that failed may have renewed the grant after the last successful call.
fn was_renewed_unseen(round: &Round, grant: &LoggedGrant) -> bool {
    let successes =
        round.ended_calls().filter(|(call, end)| call.method != Method::Unlock && matches!(end.reply, Reply::Ok(_)));
    round.calls_of(Method::Lock).count() > 1 && grant.renewed_index > successes.map(|(_, end)| end.index).max()
}

fn convert(round: &Round, call: &MutexCall, grant: Option<LoggedGrant>) -> Option<(Call, Response)> {
    let ttl_ms = round.request.ttl_ms.into();
    let try_lock = Acquire {
        request: None,
        attempts: 1,
        ttl_ms,
        wait_ms: None,
        mode: observed_mode(round.request.mode),
        session: None,
        replaces: None,
        lock_delay_ms: 0,
        min_hold_ms: 0,
        lock_count: 1,
        unique_owner: None,
    };
    // Like a denied try-lock, a wait that ends as busy needs a moment at which the lock was unavailable.
    if (call.method, call.reply()) == (Method::Lock, Some(&Reply::Busy)) {
        return Some((Call::Acquire(try_lock), Response::Held));
    }
    let LoggedGrant { token, request, lease, slot, .. } = grant?;
    let lease: Arc<str> = lease.to_string().into();
    let left_ms = if let Some(Reply::Ok(success)) = call.reply() { Some(success.valid_for_ms.into()) } else { None };
    let is_lost = call.reply() == Some(&Reply::Lost);
    Some(match call.method {
        Method::Lock => {
            let wait_ms = match round.request.wait {
                Wait::Try => None,
                Wait::ForMs(ms) => Some(ms),
                Wait::Unlimited => Some(u64::MAX),
            };
            let granted =
                Response::Granted { token, lease, left_ms: left_ms?, needs_confirmation: false, slot, min_hold_ms: 0 };
            (Call::Acquire(Acquire { request: Some(observed_request(request)), wait_ms, ..try_lock }), granted)
        }
        Method::Renew => {
            let failure = if is_lost { Response::LeaseGone } else { Response::Unknown };
            let response = left_ms.map_or(failure, |left_ms| Response::Renewed { left_ms });
            (Call::Renew(Renew { lease, token: Some(token), ttl_ms }), response)
        }
        Method::Unlock => {
            let failure = if is_lost { Response::Released(false) } else { Response::Unknown };
            (Call::Release(Release { token }), left_ms.map_or(failure, |_| Response::Released(true)))
        }
    })
}

/// Returns when a hold was queued or granted, except for the grant that its client received and the wait for that.
pub(super) fn leftovers(round: &Round, hold: &LoggedHold, applied_at: &dyn Fn(u64) -> Moment) -> Vec<UnrecordedGrant> {
    let spans = hold.spans.iter().filter(|span| !span.has_token(round.token()));
    let leftovers = spans.map(|span| UnrecordedGrant {
        lock: qualified_name(round),
        from: applied_at(span.first_index),
        until: span.end.map_or(Moment(u64::MAX), |(index, _)| applied_at(index)),
    });
    leftovers.collect()
}

fn qualified_name(round: &Round) -> String {
    format!("{NAMESPACE}/{}", round.request.name)
}
