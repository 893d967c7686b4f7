//! Converts calls into the records of the common history.
//!
//! The client never sees its request id, lease or slot, so those come from the log. A `Lock` that returned neither a
//! grant nor busy has no record: as one with an unknown outcome, it would justify every later denial of its lock. It
//! justifies denials only while the log has its wait or grant.

use std::sync::Arc;

use leasehold_testkit::checker::UnrecordedGrant;
use leasehold_testkit::clock::Moment;
use leasehold_testkit::history::{Acquire, Call, Record, Release, Renew, Response, observed_mode, observed_request};

use super::call::{Method, MutexCall, Reply, Round, Wait};
use super::logged_hold::{LoggedGrant, LoggedHold};
use crate::timeline::NAMESPACE;

/// The worker number of all these clients. No native client has it.
const WORKER: u32 = u32::MAX;

pub(super) fn records(round: &Round, hold: &LoggedHold) -> Vec<Record> {
    let lock: Arc<str> = qualified_name(round).into();
    let record = |invoked_at, completed_at, (call, response)| Record {
        worker: WORKER,
        lock: Arc::clone(&lock),
        invoked_at,
        first_sent_at: None,
        completed_at,
        call,
        response,
    };
    let grant = hold.grant.filter(|grant| Some(grant.token) == round.token());
    let calls = round.calls.iter().filter_map(|call| {
        let converted = convert(round, call, grant)?;
        let completed_at = call.end.as_ref().map(|end| end.at).filter(|_| converted.1 != Response::Unknown);
        Some(record(call.sent_at, completed_at, converted))
    });
    let uses = round.worked_at.iter().filter_map(|at| {
        let assumption = Call::AssumeHeld { token: grant?.token };
        Some(record(*at, Some(*at), (assumption, Response::Held)))
    });
    calls.chain(uses).collect()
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
        validity_includes_wait: true,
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

/// Returns when a hold whose client received no grant was queued or granted.
pub(super) fn leftovers(round: &Round, hold: &LoggedHold, applied_at: &dyn Fn(u64) -> Moment) -> Vec<UnrecordedGrant> {
    let spans = hold.spans.iter().filter(|_| round.token().is_none());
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
