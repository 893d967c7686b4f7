//! Holds whose requests are repeated, late or reordered, on both sides of [`LEVEL_HOLD_ORDER`].

use leasehold_state_machine::*;

use crate::log::*;

const HOLD: RequestId = RequestId { client: 2, counter: 1 };
const PLACE_MS_MAX: u64 = 30_000;
const DAY_MS: u64 = 86_400_000;

fn request(request: RequestId, names: &[&str], send: Attempt, ttl_ms: u64, wait: Wait) -> Operation {
    let acquire = acquire_of(request, names, ttl_ms, wait);
    Operation::Hold(Hold {
        acquire: Acquire { attempt: send, lease: LeaseRequest::Hold { ttl_ms }, ..acquire },
        token: None,
    })
}

fn waits(send: Attempt, ttl_ms: u64) -> Operation {
    request(HOLD, &["a"], send, ttl_ms, Wait::For { wait_ms: ttl_ms.min(PLACE_MS_MAX) })
}

fn tries(send: Attempt) -> Operation {
    request(HOLD, &["a"], send, 1_000, Wait::Try)
}

fn end(log: &mut Log, at: u64) -> Released {
    match log.one(at, Operation::EndHold(EndHold { request: HOLD })) {
        Outcome::Released(released) => released[0],
        other => panic!("not the outcome of a release: {other:?}"),
    }
}

/// A log in which another client holds `a`, and its token.
fn contended(level: u32) -> (Log, FencingToken) {
    let mut log = Log::founded_at(level);
    let token = log.granted(0, try_lock(id(1, 1), "a", DAY_MS)).grants[0].token;
    (log, token)
}

/// For how long the hold gets the lock if it is released at 100 ms, after these requests at 0 ms.
fn granted_ms(level: u32, sends: &[(Attempt, u64)]) -> u64 {
    let (mut log, token) = contended(level);
    for (send, ttl_ms) in sends {
        log.queued(0, waits(*send, *ttl_ms));
    }
    log.restore(Bounds::default());
    log.released(100, "a", token);
    log.grants()[0].1.left_ms
}

#[test]
fn the_ttl_of_the_greatest_send_counts_for_the_grant() {
    assert_eq!(granted_ms(LEVEL_HOLD_ORDER, &[(1, 1_000), (2, 20_000)]), 19_900);
    assert_eq!(granted_ms(LEVEL_HOLD_ORDER, &[(2, 20_000), (1, 1_000)]), 19_900);
    assert_eq!(granted_ms(LEVEL_HOLD_ORDER, &[(2, 1_000), (1, 20_000)]), 1_000);
    assert_eq!(granted_ms(LEVEL_HOLD_ORDER, &[(0, 20_000), (0, 1_000)]), 1_000, "without sends, arrival decides");
    assert_eq!(granted_ms(LEVEL_HOLD_ORDER - 1, &[(1, 1_000), (2, 20_000)]), 1_000, "as older builds apply it");
}

#[test]
fn no_request_shortens_a_promised_position() {
    for send in [0, 1, 2, 3] {
        let (mut log, _) = contended(LEVEL_HOLD_ORDER);
        log.queued(0, waits(2, 9_000));
        assert_eq!(log.queued(10, waits(send, 300)).deadline, LogTime(9_000), "send {send}");
    }
}

#[test]
fn an_absent_client_is_granted_only_the_rest_of_its_position() {
    assert_eq!(granted_ms(LEVEL_HOLD_ORDER, &[(1, DAY_MS)]), PLACE_MS_MAX - 100);
    assert_eq!(granted_ms(LEVEL_HOLD_ORDER - 1, &[(1, DAY_MS)]), DAY_MS, "as older builds apply it");
    let (mut log, token) = contended(LEVEL_HOLD_ORDER);
    log.queued(0, waits(1, DAY_MS));
    log.released(100, "a", token);
    assert_eq!(log.granted(200, waits(2, DAY_MS)).left_ms, DAY_MS, "its next request extends the lease");
}

#[test]
fn a_greater_send_counts_after_any_number_of_repeats() {
    let (mut log, token) = contended(LEVEL_HOLD_ORDER);
    for send in [1, 1, 0, 1] {
        log.queued(0, waits(send, 9_000));
    }
    assert!(matches!(log.one(1, tries(2)), Outcome::Held(_)));
    log.released(2, "a", token);
    for late in [waits(1, 9_000), tries(2)] {
        assert!(matches!(log.one(3, late), Outcome::Held(_)), "the refusal stands");
    }
    assert_eq!(log.holder("a"), None);
    log.granted(4, tries(3));
}

#[test]
fn a_late_try_keeps_the_position_and_a_late_wait_regains_none() {
    let (mut log, _) = contended(LEVEL_HOLD_ORDER);
    log.queued(0, waits(2, 1_000));
    assert_eq!(log.queued(500, tries(1)).deadline, LogTime(1_000));
    assert_eq!(log.refused(1_001, waits(1, 1_000)), Refusal::Superseded { attempt: 1, by: 2 });
    assert_eq!(log.queued(1_002, waits(2, 1_000)).deadline, LogTime(2_002));
}

#[test]
fn the_greatest_send_can_be_repeated() {
    let (mut log, _) = contended(LEVEL_HOLD_ORDER);
    for at in [0, 900, 1_800] {
        assert_eq!(log.queued(at, waits(Attempt::MAX - 1, 1_000)).deadline, LogTime(at + 1_000));
    }
}

#[test]
fn only_waiters_in_front_are_ahead() {
    let (mut log, _) = contended(LEVEL_HOLD_ORDER);
    let of = |client| request(id(client, 1), &["b", "a"], 0, 9_000, Wait::For { wait_ms: 9_000 });
    let ahead = |log: &mut Log, clients: &[u64]| -> Vec<u32> {
        clients.iter().map(|client| log.queued(0, of(*client)).ahead).collect()
    };
    assert_eq!(ahead(&mut log, &[3, 4, 5, 6]), [0, 1, 2, 3]);
    assert_eq!(ahead(&mut log, &[6, 5, 4, 3]), [3, 2, 1, 0]);
    log.one(0, Operation::EndHold(EndHold { request: id(4, 1) }));
    log.restore(Bounds::default());
    assert_eq!(ahead(&mut log, &[3, 5, 6]), [0, 1, 2]);
}

#[test]
fn releasing_a_forgotten_hold_reports_that_its_end_is_unknown() {
    for (level, expected) in [(LEVEL_HOLD_ORDER, not_released(None)), (LEVEL_HOLD_ORDER - 1, released())] {
        let mut log = Log::founded_at(level);
        log.granted(0, tries(1));
        log.tick(1_001);
        assert_eq!(end(&mut log, 1_002), not_released(Some(LossReason::Expired)));
        for repeat in 0..2 {
            assert_eq!(end(&mut log, 2 * REMEMBER_MS + repeat), expected, "level {level}");
        }
    }
}

#[test]
fn an_id_released_before_its_first_request_stays_released_for_an_hour() {
    let mut log = Log::founded();
    end(&mut log, 0);
    for at in [2 * REMEMBER_MS, 2 * REMEMBER_MS + REMEMBER_EARLY_RELEASE_MS] {
        assert!(matches!(log.one(at, tries(1)), Outcome::Ended(_)), "at {at}");
    }
    log.tick(3 * REMEMBER_EARLY_RELEASE_MS);
    assert_eq!(log.machine.request(HOLD), RequestView::Unknown);
}

#[test]
fn early_releases_cannot_fill_the_table() {
    let mut log = Log::founded_with(Limits::default(), Bounds { requests_max: 80, ..Bounds::default() });
    for counter in 1..=80 {
        log.one(0, Operation::EndHold(EndHold { request: id(2, counter) }));
    }
    log.tick(REMEMBER_MS + 1);
    let is_known = |counter: &u64| log.machine.request(id(2, *counter)) != RequestView::Unknown;
    assert_eq!((1..=80).filter(is_known).count(), 80 / EARLY_RELEASES_SHARE);
}

#[test]
fn locks_may_be_listed_in_any_order_and_a_hold_outlives_the_upgrade() {
    let of = |counter, names: &[&str]| request(id(2, counter), names, 0, 9_000, Wait::Try);
    let mut log = Log::founded_at(LEVEL_HOLD_ORDER - 1);
    let before = log.granted(0, of(1, &["b", "a"])).grants;
    assert_eq!(log.refused(0, of(1, &["a", "b"])), Refusal::BodyMismatch);
    log.one(0, Operation::SetLevel(SetLevel { level: LEVEL_HOLD_ORDER }));
    assert_eq!(log.granted(0, of(1, &["b", "a"])).grants, before);
    let after = log.granted(0, of(2, &["d", "c"])).grants;
    assert_eq!(log.granted(0, of(2, &["c", "d"])).grants, after);
    assert_eq!(log.refused(0, of(2, &["c", "e"])), Refusal::BodyMismatch);
}
