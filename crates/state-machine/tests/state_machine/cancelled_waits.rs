//! Waits that are cancelled for good (M150, M151).

use crate::access_helpers::*;
use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

fn wait(client: u64) -> Operation {
    lock_with_wait(req_id(client, 1), "a", 60_000, 30_000)
}

fn cancel_waits(clients: &[u64]) -> Operation {
    let requests = clients.iter().map(|client| req_id(*client, 1)).collect();
    Operation::CancelWaits(CancelWaits { namespace: NAMESPACE.into(), name: "a".into(), requests })
}

#[test]
fn cancellation_removes_waiters_and_never_a_holder() {
    let mut log = TestLog::bootstrapped();
    let holder = log.expect_granted(0, with_mode(wait(1), SHARED));
    log.expect_queued(0, wait(2));
    log.expect_queued(0, with_mode(wait(3), SHARED));
    log.expect_queued(0, with_mode(wait(4), SHARED));
    assert_eq!(log.apply(0, cancel_waits(&[1, 2, 3])), Outcome::WaitsCancelled(2));
    assert_eq!(log.granted_requests(), [req_id(4, 1)], "3 gets nothing through the end of 2");
    assert_eq!(log.holder_tokens("a")[0], first_token(&holder));
    assert_eq!(log.apply(0, cancel_waits(&[1, 2, 3])), Outcome::WaitsCancelled(2), "a resend has the same outcome");
}

#[test]
fn cancelled_request_stays_rejected_after_a_cleanup_and_a_long_pause() {
    let as_hold = |attempt| {
        let Operation::Acquire(acquire) = with_attempt(wait(2), attempt) else { unreachable!() };
        let acquire = Acquire { lease: LeaseRequest::Hold { ttl_ms: 60_000 }, ..acquire };
        Operation::Hold(Hold { acquire, token: None, call: None })
    };
    let as_acquire = |attempt| with_attempt(wait(2), attempt);
    for request in [&as_acquire as &dyn Fn(Attempt) -> Operation, &as_hold] {
        let mut log = TestLog::bootstrapped();
        log.expect_granted(0, wait(1));
        log.expect_queued(0, request(1));
        log.apply(0, cancel_waits(&[2]));
        log.apply(0, Operation::AbandonAcquire(AbandonAcquire { request: req_id(2, 1), attempt: 1 }));
        log.restore_from_rows(Bounds::default());
        for (at, attempt) in [(0, 1), (0, 2), (50 * 60_000, 3)] {
            assert_eq!(log.expect_rejected(at, request(attempt)).to_string(), "the wait for a was cancelled");
        }
    }
}

#[test]
fn principal_cancels_its_own_waits_and_an_admin_all() {
    let mut log = TestLog::bootstrapped();
    for (name, role) in [("ann", Role::Use), ("bob", Role::Use), ("root", Role::Admin)] {
        change_access(&mut log, access_grant(name, role, NAMESPACE));
    }
    let mut apply = |name, operation| apply_as(&mut log, 0, &token_principal(name), operation);
    for client in 1..=3 {
        apply("ann", wait(client));
    }
    assert_eq!(apply("bob", cancel_waits(&[2])), Outcome::Rejected(DenialReason::NotOwner.into()));
    assert_eq!(apply("ann", cancel_waits(&[2])), Outcome::WaitsCancelled(1));
    assert_eq!(apply("root", cancel_waits(&[3])), Outcome::WaitsCancelled(1));
    assert_eq!(
        apply("ann", wait(3)),
        Outcome::Rejected(Rejection::WaitCancelled { name: "a".into(), by: "root".into() })
    );
}
