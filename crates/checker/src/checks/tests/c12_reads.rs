use super::Fixture;
use crate::checks::Invariant::C12;
use crate::history::Mode;

const EXCLUSIVE: Mode = Mode::Exclusive;
const SHARED: Mode = Mode::Shared;

#[test]
fn read_of_superseded_holder_is_detected() {
    let fixture = Fixture::default().with_grant("a", 2, 26, 32).with_read("a", 33, 40, 9, &[(1, EXCLUSIVE)]);
    fixture.assert_violated(C12, &["token 1", "token 2 had already been granted"]);
}

#[test]
fn read_of_multiple_shared_holders_passes() {
    let shared = |fixture: Fixture, token| {
        fixture.with_custom_grant("a", token, 0, 10, |acquire| acquire.mode = SHARED).with_read(
            "a",
            20,
            30,
            9,
            &[(1, SHARED), (2, SHARED)],
        )
    };
    shared(shared(Fixture::default(), 1), 2).assert_holds(C12);
}

#[test]
fn read_of_released_holder_is_detected() {
    let fixture = Fixture::default().with_release("a", 1, 18, 22).with_read("a", 30, 40, 9, &[(1, EXCLUSIVE)]);
    fixture.assert_violated(C12, &["token 1, which had already been released"]);
}

#[test]
fn read_of_converted_holder_is_detected() {
    let fixture = Fixture::default().with_custom_grant("a", 2, 0, 10, |acquire| {
        acquire.replaces = Some(1);
        acquire.mode = SHARED;
    });
    fixture
        .with_read("a", 20, 30, 9, &[(1, SHARED)])
        .assert_violated(C12, &["token 1, which had already been released"]);
}

#[test]
fn decreasing_read_revision_is_detected() {
    let fixture = Fixture::default().with_read("a", 0, 10, 50, &[]).with_read("a", 11, 20, 49, &[]);
    fixture.assert_violated(C12, &["revision 49", "revision 50"]);
}

#[test]
fn reads_that_disagree_about_a_revision_are_detected_without_log() {
    let seen =
        |revision| Fixture::default().with_grant("a", 1, 0, 50).with_read("a", 1, 40, revision, &[(1, EXCLUSIVE)]);
    seen(7).with_read("a", 2, 40, 6, &[]).with_read("b", 2, 40, 7, &[]).assert_holds(C12);
    seen(7).with_read("a", 2, 40, 7, &[]).assert_violated(C12, &["at revision 7 lacks token 1"]);
    let seen_twice = seen(7).with_read("a", 2, 40, 9, &[(1, EXCLUSIVE)]);
    seen_twice.with_read("a", 3, 40, 8, &[]).assert_violated(C12, &["at revision 8 lacks token 1", "7 and 9"]);
}
