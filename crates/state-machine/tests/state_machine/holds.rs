//! Tests for holds whose requests are duplicated, late or reordered, both below and at [`LEVEL_HOLD_SEND_ORDER`]. A
//! hold is an acquire that its client keeps alive by resending it.

use leasehold_state_machine::*;

use crate::limits::change_limits;
use crate::log::*;

const HOLD_ID: RequestId = RequestId { client: 2, counter: 1 };
const HOLD_WAIT_MS_MAX: u64 = 30_000;
const DAY_MS: u64 = 86_400_000;

pub(crate) fn hold_request(
    request: RequestId,
    names: &[&str],
    send_number: Attempt,
    ttl_ms: u64,
    wait: Wait,
) -> Operation {
    let acquire = new_acquire(request, names, ttl_ms, wait);
    Operation::Hold(Hold {
        acquire: Acquire { attempt: send_number, lease: LeaseRequest::Hold { ttl_ms }, ..acquire },
        token: None,
        call: None,
    })
}

fn waiting_hold(send_number: Attempt, ttl_ms: u64) -> Operation {
    hold_request(HOLD_ID, &["a"], send_number, ttl_ms, Wait::For { wait_ms: ttl_ms.min(HOLD_WAIT_MS_MAX) })
}

fn try_hold(send_number: Attempt) -> Operation {
    hold_request(HOLD_ID, &["a"], send_number, 1_000, Wait::Try)
}

fn end_hold(log: &mut TestLog, at: u64) -> ReleaseOutcome {
    match log.apply(at, Operation::EndHold(EndHold { request: HOLD_ID, exit_status: None, token: None })) {
        Outcome::Released(released) => released[0],
        other => panic!("not a release outcome: {other:?}"),
    }
}

/// Returns a log in which another client holds `a`, and that client's token.
fn log_with_held_lock(level: u32) -> (TestLog, FencingToken) {
    let mut log = TestLog::bootstrapped_at_level(level);
    let token = log.expect_granted(0, try_lock(req_id(1, 1), "a", DAY_MS)).grants[0].token;
    (log, token)
}

/// Queues a hold with one request per `(send number, TTL)` pair in `sends` at 0 ms, releases the lock at 100 ms, and
/// returns the TTL granted to the hold.
fn granted_ttl_ms(level: u32, sends: &[(Attempt, u64)]) -> u64 {
    let (mut log, token) = log_with_held_lock(level);
    for (send, ttl_ms) in sends {
        log.expect_queued(0, waiting_hold(*send, *ttl_ms));
    }
    log.restore_from_rows(Bounds::default());
    log.release(100, "a", token);
    log.last_grants()[0].1.left_ms
}

#[test]
fn grant_uses_ttl_of_highest_send_number() {
    assert_eq!(granted_ttl_ms(LEVEL_HOLD_SEND_ORDER, &[(1, 1_000), (2, 20_000)]), 19_900);
    assert_eq!(granted_ttl_ms(LEVEL_HOLD_SEND_ORDER, &[(2, 20_000), (1, 1_000)]), 19_900);
    assert_eq!(granted_ttl_ms(LEVEL_HOLD_SEND_ORDER, &[(2, 1_000), (1, 20_000)]), 1_000);
    assert_eq!(
        granted_ttl_ms(LEVEL_HOLD_SEND_ORDER, &[(0, 20_000), (0, 1_000)]),
        1_000,
        "unnumbered: the last one wins"
    );
    assert_eq!(
        granted_ttl_ms(LEVEL_HOLD_SEND_ORDER - 1, &[(1, 1_000), (2, 20_000)]),
        1_000,
        "behavior of older builds"
    );
}

#[test]
fn resend_never_shortens_wait_deadline() {
    for send in [0, 1, 2, 3] {
        let (mut log, _) = log_with_held_lock(LEVEL_HOLD_SEND_ORDER);
        log.expect_queued(0, waiting_hold(2, 9_000));
        assert_eq!(log.expect_queued(10, waiting_hold(send, 300)).deadline, LogTime(9_000), "send {send}");
    }
}

#[test]
fn grant_from_queue_lasts_until_wait_deadline_unless_renewed() {
    assert_eq!(granted_ttl_ms(LEVEL_HOLD_SEND_ORDER, &[(1, DAY_MS)]), HOLD_WAIT_MS_MAX - 100);
    assert_eq!(granted_ttl_ms(LEVEL_HOLD_SEND_ORDER - 1, &[(1, DAY_MS)]), DAY_MS, "behavior of older builds");
    let (mut log, token) = log_with_held_lock(LEVEL_HOLD_SEND_ORDER);
    log.expect_queued(0, waiting_hold(1, DAY_MS));
    log.release(100, "a", token);
    assert_eq!(log.expect_granted(200, waiting_hold(2, DAY_MS)).left_ms, DAY_MS, "its next request extends the lease");
}

#[test]
fn higher_send_number_takes_effect_after_duplicates() {
    let (mut log, token) = log_with_held_lock(LEVEL_HOLD_SEND_ORDER);
    for send in [1, 1, 0, 1] {
        log.expect_queued(0, waiting_hold(send, 9_000));
    }
    assert!(matches!(log.apply(1, try_hold(2)), Outcome::Held(_)));
    log.release(2, "a", token);
    for late in [waiting_hold(1, 9_000), try_hold(2)] {
        assert!(matches!(log.apply(3, late), Outcome::Held(_)), "still denied");
    }
    assert_eq!(log.holder_token("a"), None);
    log.expect_granted(4, try_hold(3));
}

#[test]
fn stale_send_neither_dequeues_nor_requeues_hold() {
    let (mut log, _) = log_with_held_lock(LEVEL_HOLD_SEND_ORDER);
    log.expect_queued(0, waiting_hold(2, 1_000));
    assert_eq!(log.expect_queued(500, try_hold(1)).deadline, LogTime(1_000));
    assert_eq!(
        log.expect_rejected(1_001, waiting_hold(1, 1_000)),
        Rejection::Superseded { attempt: 1, latest_attempt: 2 }
    );
    assert_eq!(log.expect_queued(1_002, waiting_hold(2, 1_000)).deadline, LogTime(2_002));
}

#[test]
fn max_send_number_can_be_repeated() {
    let (mut log, _) = log_with_held_lock(LEVEL_HOLD_SEND_ORDER);
    for at in [0, 900, 1_800] {
        assert_eq!(log.expect_queued(at, waiting_hold(Attempt::MAX - 1, 1_000)).deadline, LogTime(at + 1_000));
    }
}

#[test]
fn ahead_count_includes_only_earlier_waiters() {
    let (mut log, _) = log_with_held_lock(LEVEL_HOLD_SEND_ORDER);
    let hold_for = |client| hold_request(req_id(client, 1), &["b", "a"], 0, 9_000, Wait::For { wait_ms: 9_000 });
    let ahead = |log: &mut TestLog, clients: &[u64]| -> Vec<u32> {
        clients.iter().map(|client| log.expect_queued(0, hold_for(*client)).ahead).collect()
    };
    assert_eq!(ahead(&mut log, &[3, 4, 5, 6]), [0, 1, 2, 3]);
    assert_eq!(ahead(&mut log, &[6, 5, 4, 3]), [3, 2, 1, 0]);
    log.apply(0, Operation::EndHold(EndHold { request: req_id(4, 1), exit_status: None, token: None }));
    log.restore_from_rows(Bounds::default());
    assert_eq!(ahead(&mut log, &[3, 5, 6]), [0, 1, 2]);
}

#[test]
fn releasing_hold_after_retention_reports_unknown_reason() {
    for (level, expected) in
        [(LEVEL_HOLD_SEND_ORDER, not_released_outcome(None)), (LEVEL_HOLD_SEND_ORDER - 1, released_outcome())]
    {
        let mut log = TestLog::bootstrapped_at_level(level);
        log.expect_granted(0, try_hold(1));
        log.tick(1_001);
        assert_eq!(end_hold(&mut log, 1_002), not_released_outcome(Some(LossReason::Expired)));
        for repeat in 0..2 {
            assert_eq!(end_hold(&mut log, 2 * REQUEST_RETENTION_MS + repeat), expected, "level {level}");
        }
    }
}

#[test]
fn hold_released_before_first_request_stays_released_for_one_hour() {
    let mut log = TestLog::bootstrapped();
    end_hold(&mut log, 0);
    for at in [2 * REQUEST_RETENTION_MS, 2 * REQUEST_RETENTION_MS + EARLY_RELEASE_RETENTION_MS] {
        assert!(matches!(log.apply(at, try_hold(1)), Outcome::Ended(_)), "at {at}");
    }
    log.tick(3 * EARLY_RELEASE_RETENTION_MS);
    assert_eq!(log.machine.request_status(HOLD_ID), RequestView::Unknown);
}

#[test]
fn early_releases_cannot_fill_request_table() {
    let mut log =
        TestLog::bootstrapped_with_limits(Limits::default(), Bounds { requests_max: 80, ..Bounds::default() });
    for counter in 1..=80 {
        log.apply(0, Operation::EndHold(EndHold { request: req_id(2, counter), exit_status: None, token: None }));
    }
    log.tick(REQUEST_RETENTION_MS + 1);
    let is_known = |counter: &u64| log.machine.request_status(req_id(2, *counter)) != RequestView::Unknown;
    assert_eq!((1..=80).filter(is_known).count(), 80 / EARLY_RELEASE_CAPACITY_DIVISOR);
}

#[test]
fn level_upgrade_allows_any_lock_order_and_keeps_existing_holds() {
    let hold_for = |counter, names: &[&str]| hold_request(req_id(2, counter), names, 0, 9_000, Wait::Try);
    let mut log = TestLog::bootstrapped_at_level(LEVEL_HOLD_SEND_ORDER - 1);
    let before = log.expect_granted(0, hold_for(1, &["b", "a"])).grants;
    assert_eq!(log.expect_rejected(0, hold_for(1, &["a", "b"])), Rejection::BodyMismatch);
    log.apply(0, Operation::SetLevel(SetLevel { level: LEVEL_HOLD_SEND_ORDER }));
    assert_eq!(log.expect_granted(0, hold_for(1, &["b", "a"])).grants, before);
    let after = log.expect_granted(0, hold_for(2, &["d", "c"])).grants;
    assert_eq!(log.expect_granted(0, hold_for(2, &["c", "d"])).grants, after);
    assert_eq!(log.expect_rejected(0, hold_for(2, &["c", "e"])), Rejection::BodyMismatch);
}

#[test]
fn hold_released_before_its_client_received_the_grant_leaves_no_reservation() {
    let level = LEVEL_CONFIRMED_MIN_HOLD;
    for (level, is_renewed, is_reserved) in [(level, false, false), (level, true, true), (level - 1, false, true)] {
        let (mut log, token) = log_with_held_lock(level);
        let Operation::Hold(mut hold) = waiting_hold(1, 1_000) else { unreachable!() };
        hold.acquire.min_hold_ms = 5_000;
        log.expect_queued(0, Operation::Hold(hold.clone()));
        log.release(10, "a", token);
        if is_renewed {
            log.expect_granted(10, Operation::Hold(hold));
        }
        log.restore_from_rows(Bounds::default());
        assert_eq!([end_hold(&mut log, 20), end_hold(&mut log, 20)], [released_outcome(); 2]);
        assert_eq!(log.machine.holder_summary(NAMESPACE, "a") != HolderSummary::Free, is_reserved);
    }
}

#[test]
fn lowered_limit_spares_a_queued_hold_that_keeps_its_ttl() {
    for level in [LEVEL_LOWERED_LIMITS - 1, LEVEL_LOWERED_LIMITS] {
        let (mut log, _) = log_with_held_lock(level);
        log.expect_queued(0, waiting_hold(1, 60_000));
        log.apply(1, change_limits(None, &[(Limit::TtlMsMax, Some(30_000))]));
        let repeated = log.apply(2, waiting_hold(2, 60_000));
        assert_eq!(matches!(repeated, Outcome::Queued(_)), level >= LEVEL_LOWERED_LIMITS, "{repeated:?}");
        assert!(matches!(log.apply(3, waiting_hold(3, 60_001)), Outcome::Rejected(Rejection::Invalid { .. })));
    }
}
