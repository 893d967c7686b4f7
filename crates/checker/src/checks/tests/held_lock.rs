use super::Fixture;
use crate::checks::{Facts, Invariant::HeldLock, Report, check_held_lock};
use crate::clock::Moment;
use crate::history::Mode;

/// Returns the numbers of checks and violations for token 1, which is granted at 0 ms with a TTL of 1,000 ms.
fn counts(add_calls: impl FnOnce(Fixture) -> Fixture) -> (usize, usize) {
    let (fixture, mut report) = (add_calls(Fixture::default().with_grant("a", 1, 0, 10)), Report::default());
    check_held_lock(&Facts::new(fixture.records(), &[]), 1, Moment::default().plus_ms(100), &mut report);
    (report.checked_count(HeldLock), report.violated_count(HeldLock))
}

#[test]
fn held_lock_must_show_its_token() {
    assert_eq!(counts(|held| held.with_read("a", 100, 999, 1, &[(1, Mode::Exclusive)])), (1, 0));
    assert_eq!(counts(|held| held.with_read("a", 100, 999, 1, &[(2, Mode::Exclusive)])), (1, 1));
    assert_eq!(counts(|held| held.with_read("a", 100, 999, 1, &[])), (1, 1));
}

#[test]
fn read_does_not_count_if_lease_may_have_ended() {
    assert_eq!(counts(|held| held.with_read("a", 100, 1_000, 1, &[])), (0, 0));
    assert_eq!(counts(|held| held.with_read("a", 100, 200, 1, &[]).with_release("a", 1, 199, 300)), (0, 0));
}

#[test]
fn renewal_after_outage_extends_the_check() {
    assert_eq!(counts(|held| held.with_renewal("a", 1, 5_000, 5_010).with_read("a", 5_100, 5_200, 1, &[])), (1, 1));
}
