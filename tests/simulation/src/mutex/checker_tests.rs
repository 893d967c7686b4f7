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
    MutexCall { method, has_handle: false, sent_at: at(sent), sent_index: sent, end: Some(end) }
}

fn span(first_index: u64, granted: Option<(u64, u64)>, ended: u64, reason: LossReason) -> Span {
    let (request, lease) = (RequestId { client: 1, counter: 1 }, LeaseId(1));
    let grant = granted.map(|(index, token)| LoggedGrant::new(index, token, request, lease));
    Span { first_index, grant, end: Some((ended, reason)), ..Span::default() }
}

fn hold_of(spans: &[Span]) -> LoggedHold {
    LoggedHold { spans: spans.to_vec(), has_cleanup: true, unserved_ms_max: 0 }
}

/// Returns a hold that was queued at index 5.
fn hold(granted: Option<u64>, ended: u64, reason: LossReason) -> LoggedHold {
    hold_of(&[span(5, granted.map(|index| (index, TOKEN)), ended, reason)])
}

/// Returns all violations as one text, or "none".
fn find_violations(id: &str, calls: Vec<MutexCall>, hold: &LoggedHold) -> String {
    let (name, id, owner) = ("a".to_owned(), id.to_owned(), "me".to_owned());
    let request = LockRequest { name, id, owner, mode: Mode::Exclusive, ttl_ms: 400, wait: Wait::ForMs(300) };
    let round = Round { protocol: Protocol::Grpc, request, calls, worked_at: Vec::new() };
    let violations = RoundChecker { round: &round, hold, applied_at: &at }.find_violations(true);
    if violations.is_empty() { "none".to_owned() } else { format!("{violations:?}") }
}

#[track_caller]
fn assert_with_id(calls: &[&MutexCall], hold: &LoggedHold, problem: &str) {
    let found = find_violations("id", calls.iter().copied().cloned().collect(), hold);
    assert!(found.contains(problem), "{found}");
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
        (242, Reply::Busy, hold(None, 250, LossReason::Cancelled), "none"),
        (241, Reply::Busy, hold(None, 250, LossReason::Cancelled), "before its deadline"),
        (250, Reply::Busy, hold(Some(195), 600, LossReason::Expired), "not removed"),
        (10, Reply::Cancelled, hold(Some(8), 400, LossReason::Expired), "none"),
        (10, Reply::Cancelled, hold(None, 400, LossReason::Expired), "not removed"),
        (10, Reply::Lost, LoggedHold::default(), "code of another call"),
        (10, Reply::Rejected(String::new()), LoggedHold::default(), "rejected"),
    ] {
        let found = find_violations("", vec![call(Method::Lock, 0, ended, reply.clone())], &hold);
        assert!(found.contains(problem), "{reply:?} {hold:?}: {found}");
    }
}

#[test]
fn renew_and_unlock_must_agree_with_the_end_of_the_grant() {
    for (method, reply, ended, reason, problem) in [
        (Method::Renew, ok(), 900, LossReason::Expired, "none"),
        (Method::Renew, ok(), 899, LossReason::Expired, "before valid_for_ms"),
        (Method::Renew, ok(), 500, LossReason::Forced, "after the grant had ended"),
        (Method::Renew, Reply::Lost, 510, LossReason::Forced, "none"),
        (Method::Renew, Reply::Lost, 511, LossReason::Expired, "still held"),
        (Method::Unlock, ok(), 505, LossReason::Released, "none"),
        (Method::Unlock, ok(), 511, LossReason::Released, "without releasing"),
        (Method::Unlock, ok(), 505, LossReason::Expired, "without releasing"),
        (Method::Unlock, Reply::Lost, 505, LossReason::Expired, "none"),
        (Method::Unlock, Reply::Lost, 100, LossReason::Released, "had released"),
    ] {
        let calls = vec![call(Method::Lock, 0, 10, ok()), call(method, 500, 510, reply.clone())];
        let found = find_violations("", calls, &hold(Some(8), ended, reason));
        assert!(found.contains(problem), "{method:?} {reply:?} {ended} {reason:?}: {found}");
    }
}

#[test]
fn cleanup_must_not_end_or_shorten_a_returned_grant() {
    let (broken_off, repeat) = (call(Method::Lock, 0, 10, Reply::Cancelled), call(Method::Lock, 20, 30, ok()));
    let calls = [&broken_off, &repeat];
    let shortened_until = |index| {
        let mut hold = hold(Some(8), 500, LossReason::Expired);
        hold.spans[0].grant.as_mut().unwrap().shortened_index = Some(index);
        hold
    };
    assert_with_id(&calls, &shortened_until(29), "none");
    assert_with_id(&calls, &shortened_until(30), "was shortened");
    assert_with_id(&calls, &hold(Some(8), 500, LossReason::Cancelled), "was cancelled");
    assert_with_id(&calls, &hold(Some(8), 500, LossReason::Released), "without an Unlock");
    let unconfirmed = span(5, Some((8, TOKEN - 1)), 15, LossReason::Cancelled);
    assert_with_id(&calls, &hold_of(&[unconfirmed, span(25, Some((25, TOKEN)), 500, LossReason::Expired)]), "none");
}

#[test]
fn lock_must_not_acquire_after_its_unlock() {
    let (delayed, unlock) = (call(Method::Lock, 0, 10, Reply::Cancelled), call(Method::Unlock, 20, 30, Reply::Lost));
    let calls = [&delayed, &unlock];
    assert_with_id(&calls, &LoggedHold::default(), "none");
    assert_with_id(&calls, &hold(Some(8), 30, LossReason::Cancelled), "none");
    assert_with_id(&calls, &hold(None, 31, LossReason::Expired), "Unlock is final");
    assert_with_id(&calls, &hold_of(&[span(40, Some((40, TOKEN)), 440, LossReason::Expired)]), "Unlock is final");
    for (reply, problem) in [(Reply::Lost, "none"), (Reply::Busy, "busy after its Unlock"), (ok(), "Unlock is final")] {
        assert_with_id(&[&delayed, &unlock, &call(Method::Lock, 40, 340, reply)], &LoggedHold::default(), problem);
    }
    let retry = call(Method::Unlock, 40, 50, ok());
    assert_with_id(&[&delayed, &unlock, &retry], &LoggedHold::default(), "another result");
}

#[test]
fn repeated_lock_must_agree_with_the_log() {
    let (first, lost) = (call(Method::Lock, 0, 10, Reply::Cancelled), call(Method::Lock, 500, 510, Reply::Lost));
    assert_with_id(&[&first, &lost], &hold(Some(8), 408, LossReason::Expired), "none");
    assert_with_id(&[&first, &lost], &hold(Some(8), 408, LossReason::Cancelled), "failed as lost");
    assert_with_id(&[&first, &lost], &hold(None, 408, LossReason::Expired), "failed as lost");
    let (first, expired) = (call(Method::Lock, 0, 10, ok()), hold(Some(8), 408, LossReason::Expired));
    assert_with_id(&[&first, &call(Method::Lock, 500, 510, ok())], &expired, "after the grant had ended");
    let other = Reply::Ok(Success { fencing_token: TOKEN + 1, ..Success::default() });
    assert_with_id(&[&first, &call(Method::Lock, 500, 510, other)], &expired, "different grants");
}

#[test]
fn request_without_a_call_must_expire_if_the_level_has_cleanup() {
    let calls = [&call(Method::Lock, 0, 10, Reply::Cancelled)];
    let (prompt, late) = (hold(None, 3_190, LossReason::Expired), hold(None, 3_191, LossReason::Expired));
    assert_with_id(&calls, &LoggedHold { unserved_ms_max: 3_000, ..prompt.clone() }, "none");
    assert_with_id(&calls, &LoggedHold { unserved_ms_max: 3_001, ..prompt }, "did not expire");
    assert_with_id(&calls, &late, "not removed");
    assert_with_id(&calls, &LoggedHold { has_cleanup: false, unserved_ms_max: 3_001, ..late }, "none");
}
