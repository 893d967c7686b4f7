//! Tests that a node's log makes the checks of `leasehold_checker` stricter. That crate tests them without a log.

use super::Invariant::{C3, C4, C12};
use super::fixture::{Fixture, acquire_op_with, default_acquire, granted_outcome, with_denial};
use crate::history::{Acquire, Call, Mode, Response};

const EXCLUSIVE: Mode = Mode::Exclusive;

/// The client was killed, so only the log shows when its lease expired.
#[test]
fn unobserved_grant_justifies_denial_until_it_ends_in_log() {
    let log = || {
        let log =
            Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1)).log_tick(1_010);
        let log = log
            .log_acquire(1_020, "b", 2, None, granted_outcome("b", 2))
            .log_release(1_030, "b", 2, true)
            .finish_node_log(1);
        let log = log.with_grant("b", 2, 1_015, 1_025).with_release("b", 2, 1_028, 1_040);
        log.with_call("a", 5, None, Call::Acquire(default_acquire(1)), Response::Unknown)
    };
    with_denial(log(), 1_024, 1_030).assert_holds_with_valid_log(C3);
    with_denial(log(), 1_026, 1_030).assert_violated(C3, &["default/a", "was denied"]);
    let never_logged = log().with_call("c", 1_000, None, Call::Acquire(default_acquire(3)), Response::Unknown);
    let denied = never_logged.with_call("c", 1_005, Some(1_010), Call::Acquire(default_acquire(4)), Response::Held);
    denied.assert_violated(C3, &["default/c", "was denied"]);
}

#[test]
fn release_missing_from_log_does_not_justify_early_grant() {
    let fixture = Fixture::default().with_grant("a", 1, 0, 10).with_release("a", 1, 20, 30).with_grant("a", 2, 40, 50);
    let fixture = fixture.log_bootstrap().log_acquire(1, "a", 1, None, granted_outcome("a", 1)).log_tick(1_002);
    fixture
        .log_acquire(1_002, "a", 2, None, granted_outcome("a", 2))
        .finish_node_log(1)
        .assert_violated(C4, &["token 2", "token 1"]);
}

#[test]
fn grant_during_lock_delay_after_expiry_is_detected() {
    let delayed = acquire_op_with("a", 1, 1, None, |acquire| acquire.lock_delay_ms = 500);
    let log = |fixture: Fixture| {
        let fixture =
            fixture.log_bootstrap().log_entry(1, delayed, granted_outcome("a", 1)).log_tick(1_002).log_tick(1_503);
        let second = granted_outcome("a", 2);
        fixture.log_acquire(1_503, "a", 2, None, second).finish_node_log(1)
    };
    let delay = |acquire: &mut Acquire| acquire.lock_delay_ms = 500;
    let fixture = log(Fixture::default()).with_custom_grant("a", 1, 0, 10, delay);
    fixture.with_grant("a", 2, 1_300, 1_499).assert_violated(C4, &["token 2", "token 1 was valid until 1.500000 s"]);
}

fn sample_log() -> Fixture {
    let fixture = Fixture::default()
        .log_bootstrap()
        .log_acquire(10, "a", 1, None, granted_outcome("a", 1))
        .log_release(20, "a", 1, true);
    fixture.log_acquire(30, "a", 2, None, granted_outcome("a", 2)).finish_node_log(1)
}

#[test]
fn fresh_reads_pass() {
    let fixture = sample_log()
        .with_grant("a", 1, 0, 12)
        .with_read("a", 13, 15, 2, &[(1, EXCLUSIVE)])
        .with_release("a", 1, 18, 22);
    let fixture =
        fixture.with_read("a", 19, 25, 3, &[]).with_grant("a", 2, 26, 32).with_read("a", 31, 40, 4, &[(2, EXCLUSIVE)]);
    fixture.assert_holds_with_valid_log(C12);
}

#[test]
fn read_older_than_completed_write_is_detected() {
    let fixture = sample_log().with_grant("a", 1, 0, 12).with_release("a", 1, 18, 22).with_read("b", 30, 40, 2, &[]);
    fixture.assert_violated(C12, &["C12", "default/b", "0.030000 s", "revision 2", "revision 3"]);
}

#[test]
fn read_of_grant_after_its_revision_is_detected() {
    let fixture = sample_log().with_grant("a", 2, 26, 32).with_read("a", 27, 40, 3, &[(2, EXCLUSIVE)]);
    fixture.assert_violated(C12, &["at revision 3 returned token 2, granted at revision 4"]);
}
