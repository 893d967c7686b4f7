//! Tests for principals and roles (RULES.md, M88 to M94).

mod tracking;
mod versions;

use std::collections::BTreeMap;

use leasehold_state_machine::{
    ACCESS_BYTES_MAX, ACCESS_PATTERNS_MAX, AccessEntry, BootstrapCluster, Bounds, ChangeAccess, ChangeLimits,
    CloseLease, CloseLeaseOutcome, DenialReason, LEVEL_ACCESS, LEVEL_GRANT_PRINCIPALS, LeaseId, LeaseRequest, Limit,
    LimitChange, Limits, LogTime, LossReason, Operation, Outcome, Principal, Rejection, RenewOutcome, RestoreCluster,
    Role, SetValue, SetValueOutcome, codec,
};

use crate::access_helpers::*;
use crate::log::*;
use crate::session_helpers::{EXCLUSIVE, SHARED, with_mode};

fn expect_denied(log: &mut TestLog, at: u64, sender: &Option<Principal>, operation: Operation) -> DenialReason {
    match apply_as(log, at, sender, operation) {
        Outcome::Rejected(Rejection::Denied(denied)) => denied,
        other => panic!("not denied: {other:?}"),
    }
}

fn expect_invalid_change(log: &mut TestLog, change: ChangeAccess) -> String {
    let now = log.now();
    match apply_as(log, now, &CLUSTER_SECRET, Operation::ChangeAccess(change)) {
        Outcome::Rejected(Rejection::Invalid { field, problem }) => format!("{field} {problem}"),
        other => panic!("not invalid: {other:?}"),
    }
}

fn close_lease(lease: LeaseId) -> Operation {
    Operation::CloseLease(CloseLease { lease })
}

fn renew_as(log: &mut TestLog, sender: &Option<Principal>, lease: LeaseId) -> RenewOutcome {
    let now = log.now();
    match apply_as(log, now, sender, renew(lease, None)) {
        Outcome::Renewed(renewed) => renewed[0],
        other => panic!("not a renewal's outcome: {other:?}"),
    }
}

#[test]
fn commands_require_role_in_namespace() {
    let mut log = log_with_principals();
    let role_denial = |needed, namespace: &str, name: &str| DenialReason::MissingRole {
        needed,
        namespace: namespace.into(),
        name: name.into(),
    };
    assert_eq!(
        expect_denied(&mut log, 0, &token_principal("eve"), try_lock(req_id(1, 1), "a", 60_000)),
        role_denial(Role::Use, NAMESPACE, "eve")
    );
    let elsewhere = modify_acquire(try_lock(req_id(1, 1), "a", 60_000), |acquire| acquire.namespace = "other".into());
    assert_eq!(expect_denied(&mut log, 0, &token_principal("ann"), elsewhere), role_denial(Role::Use, "other", "ann"));
    let held =
        expect_granted_as(&mut log, &token_principal("ann"), try_lock(req_id(1, 1), "a", 60_000)).grants[0].token;
    assert_eq!(
        expect_denied(&mut log, 0, &token_principal("ann"), force_release("a", held)),
        role_denial(Role::Admin, NAMESPACE, "ann")
    );
    let limits = |namespace: Option<&str>| {
        let changes = vec![LimitChange { limit: Limit::LeasesMax, value: Some(9) }];
        Operation::ChangeLimits(ChangeLimits { namespace: namespace.map(Into::into), changes })
    };
    assert_eq!(expect_denied(&mut log, 0, &token_principal("ada"), limits(None)), role_denial(Role::Admin, "*", "ada"));
    assert!(matches!(
        apply_as(&mut log, 0, &token_principal("ada"), limits(Some(NAMESPACE))),
        Outcome::LimitsChanged(_)
    ));
    assert!(matches!(
        apply_as(&mut log, 0, &token_principal("ada"), force_release("a", held)),
        Outcome::ForceReleased(_)
    ));
    // Changing access requires the cluster secret, and an unknown token is always denied.
    let grant_admin = || Operation::ChangeAccess(access_grant("max", Role::Admin, "*"));
    for sender in [&token_principal("ada"), &None] {
        assert_eq!(expect_denied(&mut log, 0, sender, grant_admin()), DenialReason::SecretRequired);
    }
    assert_eq!(expect_denied(&mut log, 0, &token_principal("max"), Operation::Tick), DenialReason::UnknownToken);
}

#[test]
fn session_and_grants_are_protected_from_other_principals() {
    let mut log = log_with_principals();
    let session = LeaseId(1 << 70);
    assert!(matches!(
        apply_as(&mut log, 0, &token_principal("ann"), open_session(session, 60_000)),
        Outcome::SessionOpened(_)
    ));
    let acquire_in_session = |counter, name: &str| {
        modify_acquire(try_lock(req_id(9, counter), name, 1), |acquire| {
            acquire.lease = LeaseRequest::Session { session }
        })
    };
    let held = expect_granted_as(&mut log, &token_principal("ann"), acquire_in_session(1, "a")).grants[0].token;
    let value = Operation::SetValue(SetValue {
        namespace: NAMESPACE.into(),
        name: "a".into(),
        token: held,
        version: 0,
        value: "v".into(),
    });
    for operation in [release("a", held), close_lease(session), acquire_in_session(2, "b"), value.clone()] {
        assert_eq!(expect_denied(&mut log, 0, &token_principal("ben"), operation), DenialReason::NotOwner);
    }
    assert_eq!(renew_as(&mut log, &token_principal("ben"), session), RenewOutcome::Denied);
    for sender in [token_principal("ann"), token_principal("ada"), CLUSTER_SECRET, None] {
        assert_eq!(renew_as(&mut log, &sender, session), alive_outcome(60_000), "{sender:?}");
    }
    assert_eq!(
        apply_as(&mut log, 0, &token_principal("ann"), value),
        Outcome::ValueSet(SetValueOutcome::Set { version: 1 })
    );
    // Other principals cannot reuse or cancel the request ID either.
    assert_eq!(
        apply_as(&mut log, 0, &token_principal("ada"), acquire_in_session(1, "a")),
        Outcome::Rejected(Rejection::BodyMismatch)
    );
    assert_eq!(expect_denied(&mut log, 0, &token_principal("ben"), cancel(req_id(9, 1), 1)), DenialReason::NotOwner);
    log.restore_from_rows(Bounds::default());
    set_token_required(&mut log, true);
    assert_eq!(renew_as(&mut log, &None, session), RenewOutcome::Denied);
    let may_see_lease = |sender: Option<Principal>| log.machine.may_read_lease(sender.as_ref(), session);
    assert_eq!(
        [may_see_lease(token_principal("ann")), may_see_lease(token_principal("ada")), may_see_lease(CLUSTER_SECRET)],
        [true; 3]
    );
    assert_eq!(
        [may_see_lease(token_principal("ben")), may_see_lease(token_principal("eve")), may_see_lease(None)],
        [false; 3]
    );
    assert!(matches!(apply_as(&mut log, 0, &token_principal("ann"), release("a", held)), Outcome::Released(_)));
}

#[test]
fn revoked_principal_is_denied_and_its_waits_are_not_granted() {
    let mut log = log_with_principals();
    let held = expect_granted_as(&mut log, &token_principal("ann"), try_lock(req_id(1, 1), "a", 5_000)).lease;
    let contended_token =
        expect_granted_as(&mut log, &token_principal("ben"), try_lock(req_id(2, 1), "b", 60_000)).grants[0].token;
    for (sender, client) in [("ann", 3), ("ada", 4)] {
        let queued =
            apply_as(&mut log, 0, &token_principal(sender), lock_with_wait(req_id(client, 1), "b", 60_000, 30_000));
        assert!(matches!(queued, Outcome::Queued(_)));
    }
    revoke(&mut log, "ann");
    for operation in
        [renew(held, None), close_lease(held), cancel(req_id(3, 1), 1), try_lock(req_id(1, 2), "c", 60_000)]
    {
        assert_eq!(expect_denied(&mut log, 1, &token_principal("ann"), operation), DenialReason::UnknownToken);
    }
    // Granting the same name again creates a different principal, even with the same token.
    change_access(&mut log, access_grant("ann", Role::Use, "a*"));
    assert_eq!(renew_as(&mut log, &token_principal("ann"), held), RenewOutcome::Denied);
    log.restore_from_rows(Bounds::default());
    apply_as(&mut log, 2, &token_principal("ben"), release("b", contended_token));
    let grants: Vec<_> = log.last_grants().into_iter().map(|(request, _)| request).collect();
    assert_eq!(grants, [req_id(4, 1)], "the next in the queue");
    assert!(log.waiters("b").is_empty());
    // The revoked principal's lock expires normally.
    log.tick(5_000);
    assert!(log.holder_token("a").is_some());
    log.tick(5_001);
    assert_eq!((log.holder_token("a"), log.machine.lease_end_reason(held)), (None, Some(LossReason::Expired)));
}

#[test]
fn revocation_cancels_waits_and_unblocks_queue() {
    let mut log = log_with_principals();
    let wait = |client, lock_mode| with_mode(lock_with_wait(req_id(client, 1), "a", 60_000, 30_000), lock_mode);
    for (sender, client, lock_mode) in
        [("ben", 1, SHARED), ("ann", 2, EXCLUSIVE), ("ada", 3, SHARED), ("ann", 4, EXCLUSIVE)]
    {
        apply_as(&mut log, 0, &token_principal(sender), wait(client, lock_mode));
    }
    log.restore_from_rows(Bounds::default());
    revoke(&mut log, "ann");
    assert_eq!(log.ended_waits(), [2, 4].map(|client| (req_id(client, 1), LossReason::Cancelled, false)));
    assert_eq!((log.granted_requests(), log.waiters("a")), (vec![req_id(3, 1)], vec![]), "the next reader is granted");
}

#[test]
fn revoked_waits_beyond_entry_budget_are_never_granted() {
    let bounds = Bounds { side_effects_per_entry_max: 2, ..Bounds::default() };
    let mut log = add_principals(TestLog::bootstrapped_with_limits(Limits::default(), bounds));
    let held =
        expect_granted_as(&mut log, &token_principal("ben"), try_lock(req_id(1, 1), "a", 60_000)).grants[0].token;
    for (sender, client) in [("ann", 2), ("ann", 3), ("ann", 4), ("ada", 5)] {
        apply_as(&mut log, 0, &token_principal(sender), lock_with_wait(req_id(client, 1), "a", 60_000, 30_000));
    }
    revoke(&mut log, "ann");
    assert_eq!(log.waiters("a"), [req_id(4, 1), req_id(5, 1)]);
    apply_as(&mut log, 0, &token_principal("ben"), release("a", held));
    assert_eq!((log.granted_requests(), log.waiters("a")), (vec![req_id(5, 1)], vec![]));
}

#[test]
fn anonymous_grants_survive_when_tokens_become_required() {
    let mut log = log_with_principals();
    let first = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    let second = log.expect_granted(0, try_lock(req_id(1, 2), "b", 60_000));
    log.expect_queued(0, lock_with_wait(req_id(1, 3), "a", 60_000, 30_000));
    set_token_required(&mut log, true);
    assert_eq!(expect_denied(&mut log, 0, &None, try_lock(req_id(1, 4), "c", 60_000)), DenialReason::TokenRequired);
    assert_eq!(expect_denied(&mut log, 0, &None, open_session(LeaseId(1 << 70), 60_000)), DenialReason::TokenRequired);
    assert_eq!(log.renew(1, first.lease, None), alive_outcome(60_000));
    // Any principal with the use role in the namespace may renew an anonymous lease.
    assert_eq!(renew_as(&mut log, &token_principal("ben"), first.lease), alive_outcome(60_000));
    assert_eq!(renew_as(&mut log, &token_principal("eve"), first.lease), RenewOutcome::Denied);
    assert_eq!(log.release(1, "a", first.grants[0].token), released_outcome());
    assert_eq!((log.holder_token("a"), log.last_grants().len()), (None, 0), "an anonymous wait is not granted");
    let closed = Outcome::LeaseClosed(CloseLeaseOutcome { closed: true, grants_ended: 1 });
    assert_eq!(log.apply(1, close_lease(second.lease)), closed);
    set_token_required(&mut log, false);
    log.expect_granted(1, try_lock(req_id(1, 4), "c", 60_000));
}

#[test]
fn both_tokens_are_valid_until_rotation_finishes() {
    let mut log = log_with_principals();
    let held = expect_granted_as(&mut log, &token_principal("ann"), try_lock(req_id(1, 1), "a", 60_000)).lease;
    let rotate = |to: &str| ChangeAccess::Rotate { name: "ann".into(), token: token_hash(to) };
    let finish = || ChangeAccess::FinishRotation { name: "ann".into() };
    for repeated in [rotate("new"), rotate("new")] {
        change_access(&mut log, repeated);
    }
    for sender in ["ann", "new"] {
        assert_eq!(renew_as(&mut log, &token_principal(sender), held), alive_outcome(60_000));
    }
    assert!(expect_invalid_change(&mut log, rotate("newer")).contains("--finish"));
    assert!(expect_invalid_change(&mut log, rotate("ben")).contains("principal ben"));
    for repeated in [finish(), finish()] {
        change_access(&mut log, repeated);
    }
    assert_eq!(expect_denied(&mut log, 0, &token_principal("ann"), renew(held, None)), DenialReason::UnknownToken);
    assert_eq!(renew_as(&mut log, &token_principal("new"), held), alive_outcome(60_000));
}

#[test]
fn configured_password_stays_revoked() {
    let mut log = TestLog::bootstrapped();
    let configured = |pattern: &str| ChangeAccess::RegisterPassword {
        name: "password".into(),
        token: token_hash("word"),
        namespaces: vec![pattern.into()],
    };
    change_access(&mut log, configured(NAMESPACE));
    change_access(&mut log, configured("other"));
    let entry = log.machine.access_entries().next().unwrap().clone();
    assert_eq!(
        (entry.role, entry.namespaces, entry.configured),
        (Role::Use, vec![NAMESPACE.into(), "other".into()], true)
    );
    expect_granted_as(&mut log, &token_principal("word"), try_lock(req_id(1, 1), "a", 60_000));
    revoke(&mut log, "password");
    change_access(&mut log, configured("third"));
    log.restore_from_rows(Bounds::default());
    assert_eq!(
        expect_denied(&mut log, 0, &token_principal("word"), try_lock(req_id(1, 2), "b", 60_000)),
        DenialReason::UnknownToken
    );
    assert!(expect_invalid_change(&mut log, access_grant("password", Role::Use, "*")).contains("another name"));
    revoke(&mut log, "password");
    assert_eq!(log.machine.access_entries().count(), 1);
}

#[test]
fn invalid_or_excess_access_entry_is_rejected_with_reason() {
    let mut log =
        TestLog::bootstrapped_with_limits(Limits::default(), Bounds { access_entries_max: 1, ..Bounds::default() });
    let patterns = |namespaces: Vec<String>| match access_grant("ann", Role::Use, "") {
        ChangeAccess::Grant { name, token, role, .. } => ChangeAccess::Grant { name, token, role, namespaces },
        other => other,
    };
    let many = vec!["a".to_owned(); ACCESS_PATTERNS_MAX + 1];
    for (invalid_change, expected) in [
        (access_grant("", Role::Use, "a"), "name must not be empty"),
        (access_grant("\n", Role::Use, "a"), "name must not contain control"),
        (access_grant(&"n".repeat(129), Role::Use, "a"), "name must be at most 128 bytes long, not 129"),
        (access_grant("ann", Role::Use, ""), "namespaces[0] must not be empty"),
        (access_grant("ann", Role::Use, "a*b"), "namespaces[0] may contain * only at the end"),
        (patterns(vec![]), "namespaces must list 1 to 64 patterns, not 0"),
        (patterns(many), "namespaces must list 1 to 64 patterns, not 65"),
        (ChangeAccess::Revoke { name: "nan".into() }, "name unknown principal"),
    ] {
        let message = expect_invalid_change(&mut log, invalid_change);
        assert!(message.starts_with(expected), "{message}");
    }
    for repeated in [access_grant("ann", Role::Use, "*"), access_grant("ann", Role::Use, "*")] {
        change_access(&mut log, repeated);
    }
    assert!(expect_invalid_change(&mut log, access_grant("ann", Role::Admin, "*")).contains("revoke it first"));
    let full = apply_as(&mut log, 0, &CLUSTER_SECRET, Operation::ChangeAccess(access_grant("ben", Role::Use, "*")));
    let limit = Rejection::LimitReached { limit: "access_entries_max".into(), max: 1 };
    assert_eq!(full, Outcome::Rejected(limit));
}

/// The limit matters because a cluster restore puts all principals into a single log entry.
#[test]
fn full_access_table_fits_in_one_log_entry() {
    let mut log = TestLog::bootstrapped();
    let long = |number: usize| ChangeAccess::Grant {
        name: number.to_string(),
        token: token_hash(&number.to_string()),
        role: Role::Use,
        namespaces: (0..ACCESS_PATTERNS_MAX).map(|at| format!("{at:0>128}")).collect(),
    };
    let mut registered = 0;
    let full = loop {
        match apply_as(&mut log, 0, &CLUSTER_SECRET, Operation::ChangeAccess(long(registered))) {
            Outcome::AccessChanged => registered += 1,
            other => break other,
        }
    };
    let limit = Rejection::LimitReached { limit: "access_bytes_max".into(), max: ACCESS_BYTES_MAX as u64 };
    assert_eq!((full, registered), (Outcome::Rejected(limit), 511));
    let entries: Vec<AccessEntry> = log.machine.access_entries().cloned().collect();
    assert!(codec::encode(&entries).len() < codec::BATCH_BYTES_MAX * 3 / 4);
    revoke(&mut log, "0");
    change_access(&mut log, long(registered));
}

#[test]
fn unused_access_control_adds_no_rows_and_denies_nothing() {
    let mut log = TestLog::bootstrapped();
    // No access rows are written even if all clients use the cluster secret.
    expect_granted_as(&mut log, &CLUSTER_SECRET, try_lock(req_id(1, 1), "a", 60_000));
    apply_as(&mut log, 0, &CLUSTER_SECRET, lock_with_wait(req_id(1, 2), "a", 60_000, 30_000));
    assert!(log.machine.to_rows().iter().all(|(key, _)| key[0] < 14));
    // Below this format level the principal is ignored, as in older builds.
    let mut log = TestLog::bootstrapped_at_level(LEVEL_ACCESS - 1);
    expect_granted_as(&mut log, &token_principal("nobody"), try_lock(req_id(1, 1), "a", 60_000));
    assert_eq!(log.machine.check_access(token_principal("nobody").as_ref(), Role::Admin, "*"), Ok(()));
}

#[test]
fn restored_cluster_keeps_principals() {
    let before = log_with_principals();
    let access: Vec<AccessEntry> = before.machine.access_entries().cloned().collect();
    let bootstrap = BootstrapCluster {
        cluster: leasehold_state_machine::ClusterId(7),
        counter_start: COUNTER_START,
        limits: Limits::default(),
        level: 3,
    };
    let restore = RestoreCluster {
        bootstrap,
        limit_overrides: BTreeMap::new(),
        grace_period_ms: 0,
        replaced_clusters: Vec::new(),
        access_entries: access.clone(),
        token_required: true,
        settings: Vec::new(),
        pattern_states: Vec::new(),
        redis_moves: Vec::new(),
    };
    let mut log = TestLog::empty(Bounds::default());
    assert_eq!(log.apply(7, Operation::Restore(restore)), Outcome::Bootstrapped);
    assert_eq!(log.apply(8, Operation::EndGracePeriod), Outcome::Done);
    let created_at = LogTime(7);
    let registered = access.into_iter().map(|entry| AccessEntry { created_at, ..entry });
    assert!(log.machine.access_entries().cloned().eq(registered));
    assert_eq!(expect_denied(&mut log, 9, &None, try_lock(req_id(1, 1), "a", 60_000)), DenialReason::TokenRequired);
    expect_granted_as(&mut log, &token_principal("ann"), try_lock(req_id(1, 1), "a", 60_000));
}

#[test]
fn grant_records_principal_only_at_required_format_level() {
    for (level, names) in [(LEVEL_GRANT_PRINCIPALS - 1, ["", ""]), (LEVEL_GRANT_PRINCIPALS, ["ann", "ben"])] {
        let mut log = add_principals(TestLog::bootstrapped_at_level(level));
        let principal = |log: &TestLog| log.machine.get_lock(NAMESPACE, "a").unwrap().holders[0].principal.clone();
        apply_as(&mut log, 0, &token_principal("ann"), try_lock(req_id(1, 1), "a", 5_000));
        apply_as(&mut log, 0, &token_principal("ben"), lock_with_wait(req_id(2, 1), "a", 5_000, 20_000));
        revoke(&mut log, "ann");
        log.restore_from_rows(Bounds::default());
        assert_eq!(principal(&log), names[0]);
        log.tick(6_000);
        assert_eq!(principal(&log), names[1], "the waiter kept it through the restore");
    }
}

#[test]
fn format_doc_example_matches_encoded_grant_row() {
    let blocks = leasehold_markdown::code_blocks(include_str!("../../FORMAT.md"));
    let example = blocks.iter().find(|block| block.text.starts_with("02 ")).unwrap();
    let digits = example.text.lines().flat_map(|line| line[..20].split_whitespace());
    let example: Vec<u8> = digits.map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect();
    let mut log = log_with_principals();
    apply_as(
        &mut log,
        0,
        &token_principal("ann"),
        modify_acquire(try_lock(req_id(1, 1), "a", 5_000), |acquire| acquire.owner = "me".into()),
    );
    let grant = log.machine.to_rows().into_iter().find(|(key, _)| key[0] == 3);
    assert_eq!(grant.unwrap().1, example);
}
