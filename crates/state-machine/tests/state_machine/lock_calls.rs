//! Tests for holds that nodes serve for `Lock` calls (M137 to M140).

use std::num::NonZeroU64;

use leasehold_state_machine::*;

use crate::commands::invalid_field;
use crate::holds::hold_request;
use crate::log::*;

const ID: RequestId = RequestId { client: 2, counter: 1 };
const TTL_MS: u64 = 20_000;
const WAIT_MS: u64 = 30_000;
const DAY_MS: u64 = 86_400_000;
const TIMED_OUT: EndedOutcome = EndedOutcome { reason: LossReason::Expired, token: None };

fn call_id(number: u64) -> LockCallId {
    LockCallId(NonZeroU64::new(number).unwrap())
}

/// Returns the request of a client that repeats its hold itself.
fn raw_hold() -> Hold {
    let Operation::Hold(hold) = hold_request(ID, &["a"], 0, TTL_MS, Wait::For { wait_ms: WAIT_MS }) else {
        unreachable!()
    };
    hold
}

/// Call `number` runs on the node with that number.
fn call_hold(number: u64, is_resumed: bool) -> Hold {
    Hold { call: Some(LockCall { id: call_id(number), node: number.try_into().unwrap(), is_resumed }), ..raw_hold() }
}

fn lock(call: u64) -> Operation {
    Operation::Hold(call_hold(call, false))
}

fn resumed_lock(call: u64) -> Operation {
    Operation::Hold(call_hold(call, true))
}

fn with_min_hold(mut hold: Hold) -> Operation {
    hold.acquire.min_hold_ms = 60_000;
    Operation::Hold(hold)
}

fn renewal(token: FencingToken) -> Operation {
    Operation::Hold(Hold { token: Some(token), ..raw_hold() })
}

fn unlock(token: Option<FencingToken>) -> Operation {
    Operation::EndHold(EndHold { request: ID, exit_status: None, token })
}

fn abandon(call: Option<u64>) -> Operation {
    Operation::AbandonHolds(vec![AbandonedHold { request: ID, call: call.map(call_id) }])
}

/// Returns a log in which another client holds the lock and `request` has queued at 0 ms, and that client's token.
fn queued_at_level(level: u32, request: Operation) -> (TestLog, FencingToken) {
    let mut log = TestLog::bootstrapped_at_level(level);
    let token = log.expect_granted(0, try_lock(req_id(1, 1), "a", DAY_MS)).grants[0].token;
    log.expect_queued(0, request);
    (log, token)
}

fn queued(request: Operation) -> (TestLog, FencingToken) {
    queued_at_level(LEVEL_LOCK_CALLS, request)
}

/// Returns a log in which `request` was granted from the queue at 0 ms.
fn granted_from_queue(request: Operation) -> TestLog {
    let (mut log, token) = queued(request);
    log.release(0, "a", token);
    log
}

/// Returns a log in which call 1 has acquired the free lock at 0 ms.
fn granted_to_first_call() -> (TestLog, GrantOutcome) {
    let mut log = TestLog::bootstrapped_at_level(LEVEL_LOCK_CALLS);
    let grant = log.expect_granted(0, lock(1));
    (log, grant)
}

fn grant_left_ms(log: &TestLog) -> u64 {
    match log.machine.request_status(ID) {
        RequestView::Granted { grant, .. } => grant.left_ms,
        other => panic!("not granted: {other:?}"),
    }
}

fn wait_left_ms(log: &TestLog) -> u64 {
    let waiters = log.machine.get_lock(NAMESPACE, "a").unwrap().waiters;
    waiters.iter().find(|waiter| waiter.request == ID).unwrap().left_ms
}

fn ended_outcome(log: &TestLog) -> EndedOutcome {
    match log.machine.request_status(ID) {
        RequestView::Ended { outcome, .. } => outcome,
        other => panic!("not ended: {other:?}"),
    }
}

/// Returns the reason and the reservation of the grant that the last entry ended.
fn last_grant_end(log: &TestLog) -> Option<(LossReason, u64)> {
    log.last_events.iter().find_map(|event| match event.kind {
        EventKind::GrantEnded { reason, reserved_ms, .. } => Some((reason, reserved_ms)),
        _ => None,
    })
}

fn last_event_kinds(log: &TestLog) -> Vec<EventKind> {
    log.last_events.iter().map(|event| event.kind.clone()).collect()
}

#[test]
fn grant_from_queue_lasts_three_seconds_until_confirmed() {
    let mut log = granted_from_queue(lock(1));
    let token = log.holder_token("a").unwrap();
    assert_eq!(grant_left_ms(&log), 3_000);
    let confirmed = log.expect_granted(3_000, resumed_lock(1));
    assert_eq!((confirmed.grants[0].token, confirmed.left_ms), (token, TTL_MS));
}

#[test]
fn unconfirmed_grant_ends_no_later_than_its_wait() {
    let (mut log, token) = queued(lock(1));
    log.release(WAIT_MS - 500, "a", token);
    assert_eq!(grant_left_ms(&log), 500);
}

#[test]
fn unconfirmed_grant_expires_as_cancelled_and_its_hold_queues_again() {
    let mut log = granted_from_queue(lock(1));
    log.expect_queued(0, lock_with_wait(req_id(3, 1), "a", DAY_MS, WAIT_MS));
    log.restore_from_rows(Bounds::default());
    log.tick(UNSERVED_MS_MAX + 1);
    assert_eq!(last_grant_end(&log), Some((LossReason::Cancelled, 0)));
    assert_eq!(log.last_grants()[0].0, req_id(3, 1));
    assert_eq!(ended_outcome(&log), TIMED_OUT);
    log.expect_queued(UNSERVED_MS_MAX + 2, resumed_lock(1));
}

#[test]
fn overdue_unconfirmed_grant_is_replaced_instead_of_confirmed() {
    let mut log = granted_from_queue(lock(1));
    let unconfirmed = log.holder_token("a").unwrap();
    log.restore_from_rows(lazy_expiry_bounds());
    assert!(log.expect_granted(UNSERVED_MS_MAX + 1, resumed_lock(1)).grants[0].token > unconfirmed);
}

#[test]
fn confirmed_grant_that_expires_ends_its_hold() {
    let mut log = granted_from_queue(lock(1));
    let token = log.expect_granted(0, resumed_lock(1)).grants[0].token;
    let lost = EndedOutcome { reason: LossReason::Expired, token: Some(token) };
    assert_eq!(log.apply(TTL_MS + 1, lock(2)), Outcome::Ended(lost));
}

#[test]
fn unconfirmed_grant_with_minimum_hold_expires_without_reservation_from_level_10_on() {
    for level in [LEVEL_LOCK_CALLS - 1, LEVEL_LOCK_CALLS] {
        let (mut log, token) = queued_at_level(level, with_min_hold(raw_hold()));
        log.release(0, "a", token);
        log.tick(TTL_MS + 1);
        let (end, repeated) = (last_grant_end(&log), log.apply(TTL_MS + 1, with_min_hold(raw_hold())));
        if level == LEVEL_LOCK_CALLS {
            assert_eq!(end, Some((LossReason::Cancelled, 0)));
            assert!(matches!(repeated, Outcome::Granted(_)), "{repeated:?}");
        } else {
            assert_eq!(end, Some((LossReason::Expired, 40_000)));
            assert!(matches!(repeated, Outcome::Ended(_)), "{repeated:?}");
        }
    }
}

#[test]
fn queued_grant_of_raw_hold_needs_no_confirmation() {
    assert_eq!(grant_left_ms(&granted_from_queue(Operation::Hold(raw_hold()))), TTL_MS);
}

#[test]
fn abandoned_wait_expires_after_three_seconds() {
    for call in [None, Some(1), Some(2)] {
        let (mut log, _) = queued(lock(1));
        log.restore_from_rows(Bounds::default());
        assert_eq!(log.apply(100, abandon(call)), Outcome::Done);
        assert_eq!(last_event_kinds(&log), [EventKind::WaitAbandoned { request: ID }]);
        log.tick(3_100);
        assert_eq!(log.waiters("a"), [ID]);
        log.tick(3_101);
        assert_eq!(ended_outcome(&log), TIMED_OUT);
        log.expect_queued(3_102, lock(2));
    }
}

#[test]
fn repeated_cleanup_does_not_extend_a_wait() {
    let (mut log, _) = queued(lock(1));
    log.apply(0, abandon(None));
    log.apply(1_000, abandon(None));
    assert_eq!((wait_left_ms(&log), last_event_kinds(&log)), (UNSERVED_MS_MAX - 1_000, vec![]));
}

#[test]
fn repeat_of_abandoned_wait_keeps_its_queue_position() {
    let (mut log, _) = queued(lock(1));
    log.expect_queued(0, lock_with_wait(req_id(3, 1), "a", TTL_MS, WAIT_MS));
    log.apply(0, abandon(Some(1)));
    assert_eq!(log.expect_queued(UNSERVED_MS_MAX, lock(2)).deadline, LogTime(UNSERVED_MS_MAX + WAIT_MS));
    assert_eq!(log.waiters("a"), [ID, req_id(3, 1)]);
}

#[test]
fn wait_that_its_client_repeats_is_never_abandoned() {
    for first in [Operation::Hold(raw_hold()), lock(1)] {
        let (mut log, _) = queued(first);
        log.expect_queued(0, Operation::Hold(raw_hold()));
        log.apply_entry(0, vec![abandon(None), abandon(Some(1))]);
        assert_eq!((wait_left_ms(&log), log.machine.holds_served_by(1)), (WAIT_MS, vec![]));
    }
}

#[test]
fn wait_is_served_by_the_node_of_its_latest_request() {
    let (mut log, _) = queued(lock(1));
    let served = |log: &TestLog| [1, 2].map(|node| log.machine.holds_served_by(node));
    assert_eq!(served(&log), [vec![ID], vec![]]);
    log.expect_queued(0, lock(2));
    log.restore_from_rows(Bounds::default());
    assert_eq!(served(&log), [vec![], vec![ID]]);
    log.apply(0, abandon(None));
    assert_eq!(served(&log), [vec![], vec![]], "an abandoned wait needs no more cleanup");
}

#[test]
fn grant_abandoned_by_its_only_call_becomes_unconfirmed() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, with_min_hold(call_hold(1, false)));
    log.expect_granted(0, with_min_hold(call_hold(1, false)));
    log.restore_from_rows(Bounds::default());
    log.apply(100, abandon(Some(1)));
    assert_eq!(grant_left_ms(&log), UNSERVED_MS_MAX);
    log.restore_from_rows(Bounds::default());
    log.tick(100 + UNSERVED_MS_MAX + 1);
    assert_eq!((last_grant_end(&log), ended_outcome(&log)), (Some((LossReason::Cancelled, 0)), TIMED_OUT));
}

#[test]
fn call_that_confirmed_a_grant_can_abandon_it() {
    let mut log = granted_from_queue(lock(1));
    log.expect_granted(0, lock(2));
    log.apply(0, abandon(Some(1)));
    assert_eq!(grant_left_ms(&log), TTL_MS);
    log.apply(0, abandon(Some(2)));
    assert_eq!(grant_left_ms(&log), UNSERVED_MS_MAX);
}

#[test]
fn repeat_claims_an_abandoned_grant_and_survives_a_duplicate_cleanup() {
    let (mut log, grant) = granted_to_first_call();
    log.apply(0, abandon(Some(1)));
    assert_eq!(log.expect_granted(UNSERVED_MS_MAX, lock(2)), grant);
    log.apply(UNSERVED_MS_MAX, abandon(Some(1)));
    assert_eq!(grant_left_ms(&log), TTL_MS);
}

#[test]
fn cleanup_keeps_a_grant_that_another_command_has_renewed() {
    let (_, grant) = granted_to_first_call();
    for other in [lock(2), Operation::Hold(raw_hold()), renewal(grant.grants[0].token), renew(grant.lease, None)] {
        let (mut log, _) = granted_to_first_call();
        log.apply(0, other.clone());
        log.restore_from_rows(Bounds::default());
        // A late copy from the first call does not make it the only call again.
        log.expect_granted(0, lock(1));
        log.apply_entry(0, [Some(1), Some(2), None].map(abandon).to_vec());
        assert_eq!(grant_left_ms(&log), TTL_MS, "after {other:?}");
    }
}

#[test]
fn cleanup_for_a_node_or_another_call_keeps_a_grant() {
    let (mut log, _) = granted_to_first_call();
    log.apply_entry(0, vec![abandon(None), abandon(Some(2))]);
    assert_eq!(grant_left_ms(&log), TTL_MS);
}

#[test]
fn cleanup_does_not_extend_a_grant() {
    let (mut log, _) = granted_to_first_call();
    log.apply(TTL_MS - 500, abandon(Some(1)));
    assert_eq!(grant_left_ms(&log), 500);
}

#[test]
fn cleanup_of_unknown_hold_leaves_no_record() {
    let mut log = TestLog::bootstrapped();
    assert_eq!(log.apply(0, abandon(Some(1))), Outcome::Done);
    assert_eq!(log.machine.request_status(ID), RequestView::Unknown);
}

#[test]
fn cleanup_of_too_many_holds_is_rejected() {
    let (mut log, _) = queued(lock(1));
    let abandon_many = |count| Operation::AbandonHolds(vec![AbandonedHold { request: ID, call: None }; count]);
    assert_eq!(invalid_field(&log.expect_rejected(0, abandon_many(ABANDONED_HOLDS_MAX + 1))), "holds");
    assert_eq!(wait_left_ms(&log), WAIT_MS);
    assert_eq!(log.apply(0, abandon_many(ABANDONED_HOLDS_MAX)), Outcome::Done);
}

#[test]
fn resumed_call_acquires_nothing_after_unlock_however_late() {
    for at in [1, REQUEST_RETENTION_MS + 1, DAY_MS] {
        let (mut log, token) = queued(lock(1));
        log.apply(0, unlock(None));
        log.release(0, "a", token);
        let outcome = log.apply(at, resumed_lock(1));
        if at > REQUEST_RETENTION_MS {
            assert!(matches!(outcome, Outcome::Rejected(Rejection::NotHeld { reason: None, .. })), "{outcome:?}");
            assert_eq!(log.machine.request_status(ID), RequestView::Unknown);
        } else {
            assert_eq!(outcome, Outcome::Ended(EndedOutcome { reason: LossReason::Released, token: None }));
        }
        assert_eq!(log.holder_token("a"), None);
    }
}

#[test]
fn unlock_ends_an_unconfirmed_grant_for_good() {
    let mut log = granted_from_queue(lock(1));
    assert_eq!(log.apply(0, unlock(None)), Outcome::Released(vec![released_outcome()]));
    assert_eq!(last_grant_end(&log), Some((LossReason::Cancelled, 0)));
    assert!(matches!(log.apply(1, resumed_lock(1)), Outcome::Ended(_)));
}

/// Returns a log in which the first use of the id has ended and its record was removed, and the token of that use.
fn after_first_use(level: u32) -> (TestLog, FencingToken) {
    let mut log = TestLog::bootstrapped_at_level(level);
    let token = log.expect_granted(0, Operation::Hold(raw_hold())).grants[0].token;
    log.apply(0, unlock(None));
    log.tick(REQUEST_RETENTION_MS + 1);
    (log, token)
}

#[test]
fn token_of_earlier_use_neither_renews_nor_releases_a_grant() {
    let (mut log, old) = after_first_use(LEVEL_LOCK_CALLS);
    let new = log.expect_granted(log.now(), lock(1)).grants[0].token;
    let at = log.now() + 1_000;
    assert!(matches!(log.expect_rejected(at, renewal(old)), Rejection::NotHeld { token, .. } if token == old));
    let not_released = not_released_outcome(Some(LossReason::Released));
    assert_eq!(log.apply(at, unlock(Some(old))), Outcome::Released(vec![not_released]));
    assert_eq!(grant_left_ms(&log), TTL_MS - 1_000);
    assert_eq!(log.expect_granted(at, renewal(new)).left_ms, TTL_MS);
    for _ in 0..2 {
        assert_eq!(log.apply(at, unlock(Some(new))), Outcome::Released(vec![released_outcome()]));
    }
}

#[test]
fn token_of_earlier_use_does_not_affect_a_wait() {
    let (mut log, old) = after_first_use(LEVEL_LOCK_CALLS);
    log.expect_granted(log.now(), try_lock(req_id(1, 1), "a", DAY_MS));
    log.expect_queued(log.now(), lock(1));
    log.apply_entry(log.now() + 1_000, vec![renewal(old), unlock(Some(old))]);
    assert_eq!((wait_left_ms(&log), log.machine.holds_served_by(1)), (WAIT_MS - 1_000, vec![ID]));
}

#[test]
fn any_token_renews_a_hold_at_level_9() {
    let (mut log, old) = after_first_use(LEVEL_LOCK_CALLS - 1);
    log.expect_granted(log.now(), Operation::Hold(raw_hold()));
    assert_eq!(log.expect_granted(log.now() + 1_000, renewal(old)).left_ms, TTL_MS);
}

#[test]
fn commands_of_lock_calls_are_rejected_at_level_9() {
    let current = LEVEL_LOCK_CALLS - 1;
    let mut log = TestLog::bootstrapped_at_level(current);
    for operation in [lock(1), abandon(None), unlock(Some(FencingToken(COUNTER_START)))] {
        assert_eq!(log.expect_rejected(0, operation), Rejection::FormatLevel { required: LEVEL_LOCK_CALLS, current });
    }
}

#[test]
fn cleanup_keeps_a_grant_from_before_the_level_was_raised() {
    let mut log = TestLog::bootstrapped_at_level(LEVEL_LOCK_CALLS - 1);
    log.expect_granted(0, Operation::Hold(raw_hold()));
    log.apply(0, Operation::SetLevel(SetLevel { level: LEVEL_LOCK_CALLS }));
    log.expect_granted(0, lock(1));
    log.apply(0, abandon(Some(1)));
    assert_eq!(grant_left_ms(&log), TTL_MS);
}

#[test]
fn sole_call_and_serving_node_have_the_documented_encoding() {
    let row =
        |mut log: TestLog, table: u8| log.machine.to_rows().into_iter().find(|(key, _)| key[0] == table).unwrap().1;
    let (lease_table, waiter_table) = (2, 4);
    let mut raw = TestLog::bootstrapped();
    raw.expect_granted(0, Operation::Hold(raw_hold()));
    assert_eq!(row(granted_to_first_call().0, lease_table), [row(raw, lease_table), vec![1, 1, 1]].concat());
    let raw_waiter = row(queued(Operation::Hold(raw_hold())).0, waiter_table);
    assert_eq!(row(queued(lock(7)).0, waiter_table), [raw_waiter, vec![65, 1, 7]].concat());
}
