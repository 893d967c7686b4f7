use super::super::fixture::{Fixture, granted_outcome};
use crate::checker::Invariant::C2;

#[test]
fn increasing_tokens_pass() {
    let fixture = Fixture::default().with_grant("a", 1, 0, 1).with_grant("b", 2, 0, 1).log_bootstrap();
    let fixture = fixture.log_acquire(1, "a", 1, None, granted_outcome("a", 1)).log_acquire(
        2,
        "b",
        2,
        None,
        granted_outcome("b", 2),
    );
    fixture.finish_node_log(1).assert_holds(C2);
}

#[test]
fn token_issued_twice_is_detected() {
    let mut fixture = Fixture::default().with_grant("a", 5, 0, 1).with_grant("b", 5, 0, 1);
    fixture = fixture.replace_last_request_id(6);
    fixture.assert_violated(C2, &["C2", "token 5", "twice", "default/a", "default/b"]);
}

/// The second token was issued by nodes that had lost the first grant.
#[test]
fn decreasing_token_is_detected_from_history_alone() {
    Fixture::default().with_grant("a", 5, 0, 50).with_grant("b", 6, 10, 20).assert_holds(C2);
    let fixture = Fixture::default().with_grant("a", 6, 0, 10).with_grant("b", 5, 20, 30);
    fixture.assert_violated(C2, &["C2", "token 6", "0.010000 s", "token 5", "0.020000 s"]);
}

/// The waiter is granted the lock and renews the lease, and then a duplicate of its request returns the same grant.
#[test]
fn repeated_response_after_renewal_may_carry_older_token() {
    let fixture = Fixture::default().log_bootstrap().log_acquire(2, "b", 2, None, granted_outcome("b", 8));
    let fixture = fixture.log_acquire(2, "c", 3, None, granted_outcome("c", 9)).log_renew(3, 7);
    fixture.log_acquire(3, "a", 1, Some(10), granted_outcome("a", 7)).finish_node_log(1).assert_holds(C2);
}

#[test]
fn decreasing_token_in_log_is_detected() {
    let fixture = Fixture::default().log_bootstrap().log_acquire(1, "a", 1, None, granted_outcome("a", 8));
    let fixture = fixture.log_acquire(2, "b", 2, None, granted_outcome("b", 7)).finish_node_log(1);
    fixture.assert_violated(C2, &["token 7", "index 3", "token 8", "index 2"]);
}
