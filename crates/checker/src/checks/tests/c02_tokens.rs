use super::Fixture;
use crate::checks::Invariant::C2;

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
