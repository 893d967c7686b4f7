//! Tests for changes of access that arrive late or twice (RULES.md, M135).

use leasehold_state_machine::{ChangeAccess, DenialReason, LEVEL_ACCESS_VERSIONS, Operation, Outcome, Rejection, Role};

use crate::access_helpers::*;
use crate::log::*;

/// Builds the command of a client that has just read the version.
fn at_current_version(log: &TestLog, change: ChangeAccess) -> Operation {
    Operation::ConditionalChangeAccess { change, version: log.machine.access_version() }
}

fn send(log: &mut TestLog, operation: &Operation) -> Outcome {
    apply_as(log, 0, &CLUSTER_SECRET, operation.clone())
}

/// Applies a change, and returns its command.
fn apply_change(log: &mut TestLog, change: ChangeAccess) -> Operation {
    let operation = at_current_version(log, change);
    assert_eq!(send(log, &operation), Outcome::AccessChanged, "{operation:?}");
    operation
}

/// Sends a command that must change nothing.
fn send_without_effect(log: &mut TestLog, operation: &Operation) -> Outcome {
    let access = |log: &TestLog| {
        let entries: Vec<_> = log.machine.access_entries().cloned().collect();
        (entries, log.machine.is_token_required(), log.machine.access_version())
    };
    let before = access(log);
    let outcome = send(log, operation);
    assert_eq!(access(log), before, "{operation:?}");
    outcome
}

fn assert_outdated(log: &mut TestLog, operation: &Operation) {
    let outcome = send_without_effect(log, operation);
    assert!(
        matches!(outcome, Outcome::Rejected(Rejection::OutdatedAccessVersion { .. })),
        "{operation:?}: {outcome:?}"
    );
}

fn grant_joe() -> ChangeAccess {
    access_grant("joe", Role::Use, "*")
}

fn revoke_joe() -> ChangeAccess {
    ChangeAccess::Revoke { name: "joe".into() }
}

fn rotate_joe(token: &str) -> ChangeAccess {
    ChangeAccess::Rotate { name: "joe".into(), token: token_hash(token) }
}

fn finish_joe() -> ChangeAccess {
    ChangeAccess::FinishRotation { name: "joe".into() }
}

fn require(enabled: bool) -> ChangeAccess {
    ChangeAccess::RequireToken { enabled }
}

#[test]
fn late_copy_does_not_undo_a_later_change() {
    // The changes before the one that is delayed, that change, and the changes before its late copy arrives.
    for (earlier, delayed, later) in [
        (vec![], grant_joe(), vec![revoke_joe()]),
        (vec![grant_joe()], revoke_joe(), vec![grant_joe()]),
        (vec![grant_joe()], rotate_joe("second"), vec![finish_joe(), rotate_joe("third"), finish_joe()]),
        (vec![grant_joe(), rotate_joe("second")], finish_joe(), vec![rotate_joe("third")]),
        (vec![require(true)], require(false), vec![require(true)]),
    ] {
        let mut log = TestLog::bootstrapped();
        earlier.into_iter().for_each(|change| drop(apply_change(&mut log, change)));
        let late_copy = apply_change(&mut log, delayed);
        later.into_iter().for_each(|change| drop(apply_change(&mut log, change)));
        assert_outdated(&mut log, &late_copy);
    }
}

#[test]
fn change_that_finds_nothing_to_do_outdates_a_delayed_one() {
    for (repeated, delayed) in [(require(true), require(false)), (grant_joe(), revoke_joe())] {
        let mut log = TestLog::bootstrapped();
        apply_change(&mut log, repeated.clone());
        let delayed = at_current_version(&log, delayed);
        apply_change(&mut log, repeated);
        assert_outdated(&mut log, &delayed);
    }
}

#[test]
fn revocation_that_overtakes_its_grant_outdates_it() {
    let mut log = TestLog::bootstrapped();
    let (grant, revoke) = (at_current_version(&log, grant_joe()), at_current_version(&log, revoke_joe()));
    assert!(matches!(send(&mut log, &revoke), Outcome::Rejected(Rejection::Invalid { .. })));
    assert_outdated(&mut log, &grant);
}

#[test]
fn retry_of_applied_change_succeeds_even_after_an_unrelated_change() {
    let mut log = TestLog::bootstrapped();
    for (index, change) in
        [grant_joe(), rotate_joe("new"), finish_joe(), revoke_joe(), require(true)].into_iter().enumerate()
    {
        let retry = apply_change(&mut log, change);
        assert_eq!(send_without_effect(&mut log, &retry), Outcome::AccessChanged);
        apply_change(&mut log, access_grant(&format!("other-{index}"), Role::Read, "*"));
        assert_eq!(send_without_effect(&mut log, &retry), Outcome::AccessChanged);
    }
}

#[test]
fn version_that_was_never_issued_is_rejected() {
    let mut log = TestLog::bootstrapped();
    assert_outdated(&mut log, &Operation::ConditionalChangeAccess { change: require(false), version: 1 });
}

#[test]
fn retry_needs_the_cluster_secret() {
    let mut log = TestLog::bootstrapped();
    let retry = apply_change(&mut log, grant_joe());
    let outcome = apply_as(&mut log, 0, &token_principal("joe"), retry);
    assert_eq!(outcome, Outcome::Rejected(DenialReason::SecretRequired.into()));
}

#[test]
fn conditional_change_needs_its_format_level() {
    let (required, current) = (LEVEL_ACCESS_VERSIONS, LEVEL_ACCESS_VERSIONS - 1);
    let mut log = TestLog::bootstrapped_at_level(current);
    let grant = at_current_version(&log, grant_joe());
    assert_eq!(send(&mut log, &grant), Outcome::Rejected(Rejection::FormatLevel { required, current }));
}
