//! Breaks each promise that [`RoundChecker`] checks. In these tests, the entry at index N takes effect at N ms.

use leasehold_state_machine::{LeaseId, LossReason, Mode, RequestId};
use leasehold_testkit::clock::Moment;

use super::call::{CallEnd, LockRequest, Method, MutexCall, Protocol, Reply, Round, Success, Wait};
use super::checker::RoundChecker;
use super::logged_hold::{LoggedGrant, LoggedHold, Span};

const TOKEN: u64 = 7;
const VALID_FOR_MS: u64 = 400;

fn at(ms: u64) -> Moment {
    Moment::default().plus_ms(ms)
}

fn ok() -> Reply {
    Reply::Ok(Success { fencing_token: TOKEN, ..Success::default() })
}

fn call(method: Method, sent: u64, ended: u64, reply: Reply) -> MutexCall {
    let end = CallEnd { reply, at: at(ended), index: ended, valid_until: at(sent + VALID_FOR_MS) };
    MutexCall { method, sent_at: at(sent), sent_index: sent, end: Some(end) }
}

/// Returns a hold that was queued at index 5.
fn hold(granted: Option<u64>, ended: u64, reason: LossReason) -> LoggedHold {
    let (request, lease) = (RequestId { client: 1, counter: 1 }, LeaseId(1));
    let grant = granted.map(|index| LoggedGrant { index, token: TOKEN, request, lease, slot: None });
    LoggedHold { spans: vec![Span { first_index: 5, end: Some((ended, reason)) }], grant }
}

fn find_problem(calls: Vec<MutexCall>, hold: &LoggedHold) -> &'static str {
    let (name, owner) = ("a".to_owned(), "me".to_owned());
    let request = LockRequest { name, owner, mode: Mode::Exclusive, ttl_ms: 400, wait: Wait::ForMs(300) };
    let round = Round { protocol: Protocol::Grpc, request, calls, worked_at: Vec::new() };
    RoundChecker { round: &round, hold, applied_at: &at }.find_problem(true).unwrap_or("none")
}

#[test]
fn lock_must_agree_with_the_log() {
    for (ended, reply, hold, problem) in [
        (10, ok(), hold(Some(8), 400, LossReason::Expired), "none"),
        (10, ok(), hold(Some(8), 20, LossReason::Forced), "none"),
        (10, ok(), hold(Some(8), 399, LossReason::Expired), "before valid_for_ms"),
        (10, ok(), hold(Some(8), 20, LossReason::Cancelled), "before valid_for_ms"),
        (10, ok(), hold(Some(11), 400, LossReason::Expired), "without a grant"),
        (10, ok(), hold(None, 400, LossReason::Expired), "without a grant"),
        (200, Reply::Busy, hold(None, 210, LossReason::Cancelled), "none"),
        (190, Reply::Busy, hold(None, 210, LossReason::Cancelled), "before its deadline"),
        (200, Reply::Busy, hold(Some(195), 600, LossReason::Expired), "not removed"),
        (10, Reply::Cancelled, hold(Some(8), 400, LossReason::Expired), "none"),
        (10, Reply::Cancelled, hold(None, 400, LossReason::Expired), "not removed"),
        (10, Reply::Lost, LoggedHold::default(), "code of another call"),
        (10, Reply::Rejected(String::new()), LoggedHold::default(), "rejected"),
    ] {
        let found = find_problem(vec![call(Method::Lock, 0, ended, reply.clone())], &hold);
        assert!(found.contains(problem), "{reply:?} {hold:?}: {found}");
    }
}

#[test]
fn renew_and_unlock_must_agree_with_the_end_of_the_grant() {
    for (method, reply, ended, reason, problem) in [
        (Method::Renew, ok(), 900, LossReason::Expired, "none"),
        (Method::Renew, ok(), 899, LossReason::Expired, "before valid_for_ms"),
        (Method::Renew, ok(), 500, LossReason::Forced, "after the grant had ended"),
        (Method::Renew, Reply::Lost, 510, LossReason::Released, "none"),
        (Method::Renew, Reply::Lost, 511, LossReason::Expired, "still held"),
        (Method::Unlock, ok(), 100, LossReason::Released, "none"),
        (Method::Unlock, ok(), 511, LossReason::Released, "without releasing"),
        (Method::Unlock, ok(), 505, LossReason::Expired, "without releasing"),
        (Method::Unlock, Reply::Lost, 505, LossReason::Expired, "none"),
        (Method::Unlock, Reply::Lost, 100, LossReason::Released, "had released"),
    ] {
        let calls = vec![call(Method::Lock, 0, 10, ok()), call(method, 500, 510, reply.clone())];
        let found = find_problem(calls, &hold(Some(8), ended, reason));
        assert!(found.contains(problem), "{method:?} {reply:?} {ended} {reason:?}: {found}");
    }
}
