use super::Fixture;
use crate::checks::Invariant::C3;

#[test]
fn overlapping_and_ordered_grants_pass() {
    Fixture::default().with_grant("a", 1, 0, 50).with_grant("a", 2, 40, 60).with_grant("a", 3, 70, 80).assert_holds(C3);
}

#[test]
fn greater_token_returned_before_smaller_is_requested_is_detected() {
    let fixture = Fixture::default().with_grant("a", 1, 30, 40).with_grant("a", 2, 0, 90).with_grant("a", 3, 10, 20);
    fixture.assert_violated(C3, &["C3", "default/a", "token 3", "0.020000 s", "token 1", "0.030000 s"]);
}
