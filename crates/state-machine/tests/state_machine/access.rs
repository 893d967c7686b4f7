//! Callers and roles (RULES.md, M88 to M94).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use leasehold_state_machine::{
    ACCESS_BYTES_MAX, ACCESS_PATTERNS_MAX, AccessEntry, Bounds, ChangeAccess, ChangeLimits, CloseLease, Closed,
    Command, Denied, Found, LEVEL_ACCESS, LEVEL_PRINCIPALS, LeaseId, LeaseRequest, Limit, LimitChange, Limits, LogTime,
    LossReason, Operation, Outcome, Principal, Refound, Refusal, Renewed, Role, SetValue, StateMachine, TokenHash,
    ValueSet, codec,
};

use crate::log::*;
use crate::shorthands::{EXCLUSIVE, SHARED, mode};

const SECRET: Option<Principal> = Some(Principal::Secret);

fn token(of: &str) -> TokenHash {
    TokenHash::of(of.as_bytes())
}

fn caller(token_of: &str) -> Option<Principal> {
    Some(Principal::Token(token(token_of)))
}

fn send(log: &mut Log, at: u64, by: &Option<Principal>, operation: Operation) -> Outcome {
    let command = Command { principal: by.map(|by| by.to_text()), ..command(operation, None) };
    log.batch(at, log.leader, vec![command]).remove(0)
}

fn denied(log: &mut Log, at: u64, by: &Option<Principal>, operation: Operation) -> Denied {
    match send(log, at, by, operation) {
        Outcome::Refused(Refusal::Denied(denied)) => denied,
        other => panic!("not denied: {other:?}"),
    }
}

fn change(log: &mut Log, change: ChangeAccess) {
    let now = log.now();
    assert_eq!(send(log, now, &SECRET, Operation::ChangeAccess(change)), Outcome::AccessChanged);
}

fn invalid(log: &mut Log, change: ChangeAccess) -> String {
    let now = log.now();
    match send(log, now, &SECRET, Operation::ChangeAccess(change)) {
        Outcome::Refused(Refusal::Invalid { field, problem }) => format!("{field} {problem}"),
        other => panic!("not invalid: {other:?}"),
    }
}

fn grant_of(name: &str, role: Role, pattern: &str) -> ChangeAccess {
    ChangeAccess::Grant { name: name.into(), token: token(name), role, namespaces: vec![pattern.into()] }
}

/// `ann` and `ben` may use the namespace, `eve` may read it, and `ada` is its admin.
fn with_callers() -> Log {
    with_callers_in(Log::founded())
}

fn with_callers_in(mut log: Log) -> Log {
    for (name, role) in [("ann", Role::Use), ("ben", Role::Use), ("eve", Role::Read), ("ada", Role::Admin)] {
        change(&mut log, grant_of(name, role, "a*"));
    }
    log
}

fn require(log: &mut Log, on: bool) {
    change(log, ChangeAccess::Require { on });
}

fn revoke(log: &mut Log, name: &str) {
    change(log, ChangeAccess::Revoke { name: name.into() });
}

fn close(lease: LeaseId) -> Operation {
    Operation::CloseLease(CloseLease { lease })
}

fn renewed_by(log: &mut Log, by: &Option<Principal>, lease: LeaseId) -> Renewed {
    let now = log.now();
    match send(log, now, by, renew(lease, None)) {
        Outcome::Renewed(renewed) => renewed[0],
        other => panic!("not a renewal's outcome: {other:?}"),
    }
}

fn taken(log: &mut Log, by: &Option<Principal>, operation: Operation) -> leasehold_state_machine::Granted {
    let now = log.now();
    match send(log, now, by, operation) {
        Outcome::Granted(granted) => granted,
        other => panic!("not granted: {other:?}"),
    }
}

#[test]
fn roles_decide_who_may_do_what_where() {
    let mut log = with_callers();
    let needs =
        |needed, namespace: &str, name: &str| Denied::Role { needed, namespace: namespace.into(), name: name.into() };
    assert_eq!(denied(&mut log, 0, &caller("eve"), try_lock(id(1, 1), "a", 60_000)), needs(Role::Use, NS, "eve"));
    let elsewhere = with(try_lock(id(1, 1), "a", 60_000), |acquire| acquire.namespace = "other".into());
    assert_eq!(denied(&mut log, 0, &caller("ann"), elsewhere), needs(Role::Use, "other", "ann"));
    let held = taken(&mut log, &caller("ann"), try_lock(id(1, 1), "a", 60_000)).grants[0].token;
    assert_eq!(denied(&mut log, 0, &caller("ann"), force_release("a", held)), needs(Role::Admin, NS, "ann"));
    let limits = |namespace: Option<&str>| {
        let changes = vec![LimitChange { limit: Limit::LeasesMax, value: Some(9) }];
        Operation::ChangeLimits(ChangeLimits { namespace: namespace.map(Into::into), changes })
    };
    assert_eq!(denied(&mut log, 0, &caller("ada"), limits(None)), needs(Role::Admin, "*", "ada"));
    assert!(matches!(send(&mut log, 0, &caller("ada"), limits(Some(NS))), Outcome::LimitsChanged(_)));
    assert!(matches!(send(&mut log, 0, &caller("ada"), force_release("a", held)), Outcome::ForceReleased(_)));
    // Nobody but who has the secret changes access, and a token that nobody has opens nothing.
    let more = || Operation::ChangeAccess(grant_of("max", Role::Admin, "*"));
    for by in [&caller("ada"), &None] {
        assert_eq!(denied(&mut log, 0, by, more()), Denied::SecretNeeded);
    }
    assert_eq!(denied(&mut log, 0, &caller("max"), Operation::Tick), Denied::Unknown);
}

#[test]
fn what_a_caller_takes_is_its_own() {
    let mut log = with_callers();
    let session = LeaseId(1 << 70);
    assert!(matches!(send(&mut log, 0, &caller("ann"), open_session(session, 60_000)), Outcome::Opened(_)));
    let under = |counter, name: &str| {
        with(try_lock(id(9, counter), name, 1), |acquire| acquire.lease = LeaseRequest::Session { session })
    };
    let held = taken(&mut log, &caller("ann"), under(1, "a")).grants[0].token;
    let value = Operation::SetValue(SetValue {
        namespace: NS.into(),
        name: "a".into(),
        token: held,
        version: 0,
        value: "v".into(),
    });
    for foreign in [release("a", held), close(session), under(2, "b"), value.clone()] {
        assert_eq!(denied(&mut log, 0, &caller("ben"), foreign), Denied::NotOwner);
    }
    assert_eq!(renewed_by(&mut log, &caller("ben"), session), Renewed::Denied);
    for by in [caller("ann"), caller("ada"), SECRET, None] {
        assert_eq!(renewed_by(&mut log, &by, session), alive(60_000), "{by:?}");
    }
    assert_eq!(send(&mut log, 0, &caller("ann"), value), Outcome::ValueSet(ValueSet::Set { version: 1 }));
    // Its request id is no other's either.
    assert_eq!(send(&mut log, 0, &caller("ada"), under(1, "a")), Outcome::Refused(Refusal::BodyMismatch));
    assert_eq!(denied(&mut log, 0, &caller("ben"), cancel(id(9, 1), 1)), Denied::NotOwner);
    log.restore(Bounds::default());
    require(&mut log, true);
    assert_eq!(renewed_by(&mut log, &None, session), Renewed::Denied);
    let sees = |by: Option<Principal>| log.machine.may_see_lease(by.as_ref(), session);
    assert_eq!([sees(caller("ann")), sees(caller("ada")), sees(SECRET)], [true; 3]);
    assert_eq!([sees(caller("ben")), sees(caller("eve")), sees(None)], [false; 3]);
    assert!(matches!(send(&mut log, 0, &caller("ann"), release("a", held)), Outcome::Released(_)));
}

#[test]
fn a_revoked_caller_has_no_effect_and_gets_nothing_after_that_entry() {
    let mut log = with_callers();
    let held = taken(&mut log, &caller("ann"), try_lock(id(1, 1), "a", 5_000)).lease;
    let wanted = taken(&mut log, &caller("ben"), try_lock(id(2, 1), "b", 60_000)).grants[0].token;
    for (by, client) in [("ann", 3), ("ada", 4)] {
        let queued = send(&mut log, 0, &caller(by), wait_lock(id(client, 1), "b", 60_000, 30_000));
        assert!(matches!(queued, Outcome::Queued(_)));
    }
    revoke(&mut log, "ann");
    for operation in [renew(held, None), close(held), cancel(id(3, 1), 1), try_lock(id(1, 2), "c", 60_000)] {
        assert_eq!(denied(&mut log, 1, &caller("ann"), operation), Denied::Unknown);
    }
    // A caller with the same name is another one, also with the same token.
    change(&mut log, grant_of("ann", Role::Use, "a*"));
    assert_eq!(renewed_by(&mut log, &caller("ann"), held), Renewed::Denied);
    log.restore(Bounds::default());
    send(&mut log, 2, &caller("ben"), release("b", wanted));
    let grants: Vec<_> = log.grants().into_iter().map(|(request, _)| request).collect();
    assert_eq!(grants, [id(4, 1)], "the next in the queue");
    assert!(log.waiters("b").is_empty());
    // What it held ends by its time.
    log.tick(5_000);
    assert!(log.holder("a").is_some());
    log.tick(5_001);
    assert_eq!((log.holder("a"), log.machine.lease_end(held)), (None, Some(LossReason::Expired)));
}

#[test]
fn a_revoked_caller_holds_nobody_back() {
    let mut log = with_callers();
    let wait = |client, how| mode(wait_lock(id(client, 1), "a", 60_000, 30_000), how);
    for (by, client, how) in [("ben", 1, SHARED), ("ann", 2, EXCLUSIVE), ("ada", 3, SHARED), ("ann", 4, EXCLUSIVE)] {
        send(&mut log, 0, &caller(by), wait(client, how));
    }
    log.restore(Bounds::default());
    revoke(&mut log, "ann");
    assert_eq!(log.waits_ended(), [2, 4].map(|client| (id(client, 1), LossReason::Cancelled, false)));
    assert_eq!((log.granted_to(), log.waiters("a")), (vec![id(3, 1)], vec![]), "the reader behind it, at once");
}

#[test]
fn waits_that_are_too_many_for_the_entry_of_their_revocation_get_nothing_later() {
    let bounds = Bounds { side_effects_per_entry_max: 2, ..Bounds::default() };
    let mut log = with_callers_in(Log::founded_with(Limits::default(), bounds));
    let held = taken(&mut log, &caller("ben"), try_lock(id(1, 1), "a", 60_000)).grants[0].token;
    for (by, client) in [("ann", 2), ("ann", 3), ("ann", 4), ("ada", 5)] {
        send(&mut log, 0, &caller(by), wait_lock(id(client, 1), "a", 60_000, 30_000));
    }
    revoke(&mut log, "ann");
    assert_eq!(log.waiters("a"), [id(4, 1), id(5, 1)]);
    send(&mut log, 0, &caller("ben"), release("a", held));
    assert_eq!((log.granted_to(), log.waiters("a")), (vec![id(5, 1)], vec![]));
}

#[test]
fn who_held_something_before_tokens_were_needed_keeps_it() {
    let mut log = with_callers();
    let own = log.granted(0, try_lock(id(1, 1), "a", 60_000));
    let shared = log.granted(0, try_lock(id(1, 2), "b", 60_000));
    log.queued(0, wait_lock(id(1, 3), "a", 60_000, 30_000));
    require(&mut log, true);
    assert_eq!(denied(&mut log, 0, &None, try_lock(id(1, 4), "c", 60_000)), Denied::Unnamed);
    assert_eq!(denied(&mut log, 0, &None, open_session(LeaseId(1 << 70), 60_000)), Denied::Unnamed);
    assert_eq!(log.renewed(1, own.lease, None), alive(60_000));
    // Everybody may renew it who may use the namespace.
    assert_eq!(renewed_by(&mut log, &caller("ben"), own.lease), alive(60_000));
    assert_eq!(renewed_by(&mut log, &caller("eve"), own.lease), Renewed::Denied);
    assert_eq!(log.released(1, "a", own.grants[0].token), released());
    assert_eq!((log.holder("a"), log.grants().len()), (None, 0), "a wait without a name gets nothing");
    let closed = Outcome::Closed(Closed { closed: true, grants_ended: 1 });
    assert_eq!(log.one(1, close(shared.lease)), closed);
    require(&mut log, false);
    log.granted(1, try_lock(id(1, 4), "c", 60_000));
}

#[test]
fn a_token_is_changed_without_a_gap() {
    let mut log = with_callers();
    let held = taken(&mut log, &caller("ann"), try_lock(id(1, 1), "a", 60_000)).lease;
    let rotate = |to: &str| ChangeAccess::Rotate { name: "ann".into(), token: token(to) };
    let finish = || ChangeAccess::DropOld { name: "ann".into() };
    for repeated in [rotate("new"), rotate("new")] {
        change(&mut log, repeated);
    }
    for by in ["ann", "new"] {
        assert_eq!(renewed_by(&mut log, &caller(by), held), alive(60_000));
    }
    assert!(invalid(&mut log, rotate("newer")).contains("--finish"));
    assert!(invalid(&mut log, rotate("ben")).contains("principal ben"));
    for repeated in [finish(), finish()] {
        change(&mut log, repeated);
    }
    assert_eq!(denied(&mut log, 0, &caller("ann"), renew(held, None)), Denied::Unknown);
    assert_eq!(renewed_by(&mut log, &caller("new"), held), alive(60_000));
}

#[test]
fn a_password_of_a_config_file_stays_revoked() {
    let mut log = Log::founded();
    let configured = |pattern: &str| ChangeAccess::Configured {
        name: "password".into(),
        token: token("word"),
        namespaces: vec![pattern.into()],
    };
    change(&mut log, configured(NS));
    change(&mut log, configured("other"));
    let entry = log.machine.access_entries().next().unwrap().clone();
    assert_eq!((entry.role, entry.namespaces, entry.configured), (Role::Use, vec![NS.into(), "other".into()], true));
    taken(&mut log, &caller("word"), try_lock(id(1, 1), "a", 60_000));
    revoke(&mut log, "password");
    change(&mut log, configured("third"));
    log.restore(Bounds::default());
    assert_eq!(denied(&mut log, 0, &caller("word"), try_lock(id(1, 2), "b", 60_000)), Denied::Unknown);
    assert!(invalid(&mut log, grant_of("password", Role::Use, "*")).contains("another name"));
    revoke(&mut log, "password");
    assert_eq!(log.machine.access_entries().count(), 1);
}

#[test]
fn a_malformed_or_superfluous_entry_is_refused_by_cause() {
    let mut log = Log::founded_with(Limits::default(), Bounds { access_entries_max: 1, ..Bounds::default() });
    let patterns = |namespaces: Vec<String>| match grant_of("ann", Role::Use, "") {
        ChangeAccess::Grant { name, token, role, .. } => ChangeAccess::Grant { name, token, role, namespaces },
        other => other,
    };
    let many = vec!["a".to_owned(); ACCESS_PATTERNS_MAX + 1];
    for (wrong, said) in [
        (grant_of("", Role::Use, "a"), "name must not be empty"),
        (grant_of("\n", Role::Use, "a"), "name must not contain control"),
        (grant_of(&"n".repeat(129), Role::Use, "a"), "name must be at most 128 bytes long, not 129"),
        (grant_of("ann", Role::Use, ""), "namespaces[0] must not be empty"),
        (grant_of("ann", Role::Use, "a*b"), "namespaces[0] may contain * only at the end"),
        (patterns(vec![]), "namespaces must list 1 to 64 patterns, not 0"),
        (patterns(many), "namespaces must list 1 to 64 patterns, not 65"),
        (ChangeAccess::Revoke { name: "nan".into() }, "name unknown principal"),
    ] {
        let told = invalid(&mut log, wrong);
        assert!(told.starts_with(said), "{told}");
    }
    for repeated in [grant_of("ann", Role::Use, "*"), grant_of("ann", Role::Use, "*")] {
        change(&mut log, repeated);
    }
    assert!(invalid(&mut log, grant_of("ann", Role::Admin, "*")).contains("revoke it first"));
    let full = send(&mut log, 0, &SECRET, Operation::ChangeAccess(grant_of("ben", Role::Use, "*")));
    let limit = Refusal::LimitReached { limit: "access_entries_max".into(), max: 1 };
    assert_eq!(full, Outcome::Refused(limit));
}

/// A cluster is founded anew by one entry, which has all of them.
#[test]
fn all_callers_together_fit_into_one_entry() {
    let mut log = Log::founded();
    let long = |number: usize| ChangeAccess::Grant {
        name: number.to_string(),
        token: token(&number.to_string()),
        role: Role::Use,
        namespaces: (0..ACCESS_PATTERNS_MAX).map(|at| format!("{at:0>128}")).collect(),
    };
    let mut entered = 0;
    let full = loop {
        match send(&mut log, 0, &SECRET, Operation::ChangeAccess(long(entered))) {
            Outcome::AccessChanged => entered += 1,
            other => break other,
        }
    };
    let limit = Refusal::LimitReached { limit: "access_bytes_max".into(), max: ACCESS_BYTES_MAX as u64 };
    assert_eq!((full, entered), (Outcome::Refused(limit), 511));
    let entries: Vec<AccessEntry> = log.machine.access_entries().cloned().collect();
    assert!(codec::encode(&entries).len() < codec::BATCH_BYTES_MAX * 3 / 4);
    revoke(&mut log, "0");
    change(&mut log, long(entered));
}

/// Leases end whoever took them, and whoever may do what now.
#[test]
fn thousands_of_leases_of_revoked_callers_end_by_their_time() {
    const LEASES: u64 = 6_000;
    let mut log = with_callers();
    for number in 0..LEASES {
        let by = caller(if number % 2 == 0 { "ann" } else { "ben" });
        taken(&mut log, &by, try_lock(id(number, 1), &format!("lock {number}"), 10_000 + number));
    }
    let rows = log.machine.rows().len();
    log.machine.take_changes();
    revoke(&mut log, "ann");
    revoke(&mut log, "ben");
    require(&mut log, true);
    // The callers and the rules: what they hold is not touched.
    assert_eq!((log.machine.take_changes().rows.len(), log.machine.rows().len()), (1 + 2 + 1, rows - 2));
    log.restore(Bounds::default());
    let mut entries = 0;
    while log.machine.sizes().leases > 0 {
        log.tick(20_000);
        entries += 1;
        assert!(entries < LEASES, "{} leases are left", log.machine.sizes().leases);
    }
    let kinds = |machine: &mut StateMachine| -> Vec<u8> {
        machine.rows().iter().map(|(key, _)| key[0]).filter(|tag| *tag > 15).collect()
    };
    assert_eq!(kinds(&mut log.machine), [] as [u8; 0], "no row is left that says whose they were");
}

/// Takes a million leases, lets all of them run out at once, and returns how long the longest entry took.
#[expect(clippy::disallowed_methods, reason = "it measures")]
fn longest_entry_of_a_million_leases(with_access: bool) -> Duration {
    const LEASES: u64 = 1_000_000;
    const PER_ENTRY: u64 = 500;
    let mut log = if with_access { with_callers() } else { Log::founded() };
    let by = if with_access { caller("ann") } else { None }.map(|by| by.to_text());
    for first in (0..LEASES).step_by(PER_ENTRY as usize) {
        let take = |number| try_lock(id(number % 64, number + 1), &format!("lock {number}"), 60_000);
        let commands = (first..first + PER_ENTRY).map(|n| Command { principal: by.clone(), ..command(take(n), None) });
        log.batch(0, log.leader, commands.collect());
    }
    if with_access {
        revoke(&mut log, "ann");
        require(&mut log, true);
    }
    assert_eq!(log.machine.sizes().leases, LEASES as usize);
    drop(log.machine.take());
    let mut longest = Duration::ZERO;
    while log.machine.sizes().leases > 0 {
        let begin = Instant::now();
        log.tick(70_000);
        longest = longest.max(begin.elapsed());
        // As the checkpoint does.
        drop(log.machine.take());
    }
    longest
}

#[test]
#[ignore = "measures, and takes 2 GB: cargo test --release -p leasehold-state-machine --test state_machine million -- \
            --ignored --nocapture"]
fn a_million_leases_end_in_short_entries_with_access_required() {
    for with_access in [false, true, false, true] {
        let longest = longest_entry_of_a_million_leases(with_access);
        println!("with access required: {with_access}, longest entry: {longest:?}");
    }
}

#[test]
fn a_cluster_without_callers_pays_nothing_and_asks_nobody() {
    let mut log = Log::founded();
    // Also if it gives its secret to all clients.
    taken(&mut log, &SECRET, try_lock(id(1, 1), "a", 60_000));
    send(&mut log, 0, &SECRET, wait_lock(id(1, 2), "a", 60_000, 30_000));
    assert!(log.machine.rows().iter().all(|(key, _)| key[0] < 14));
    // Nodes of older builds do not look at the caller.
    let mut log = Log::founded_at(LEVEL_ACCESS - 1);
    taken(&mut log, &caller("nobody"), try_lock(id(1, 1), "a", 60_000));
    assert_eq!(log.machine.check_access(caller("nobody").as_ref(), Role::Admin, "*"), Ok(()));
}

#[test]
fn a_cluster_in_the_place_of_a_lost_one_knows_its_callers() {
    let before = with_callers();
    let access: Vec<AccessEntry> = before.machine.access_entries().cloned().collect();
    let found = Found {
        cluster: leasehold_state_machine::ClusterId(7),
        counter_start: START,
        limits: Limits::default(),
        level: 3,
    };
    let refound = Refound {
        found,
        own_limits: BTreeMap::new(),
        quiet_ms: 0,
        replaced: Vec::new(),
        access: access.clone(),
        access_required: true,
    };
    let mut log = Log::empty(Bounds::default());
    assert_eq!(log.one(7, Operation::Refound(refound)), Outcome::Founded);
    assert_eq!(log.one(8, Operation::Open), Outcome::Done);
    let since = LogTime(7);
    let entered = access.into_iter().map(|entry| AccessEntry { since, ..entry });
    assert!(log.machine.access_entries().cloned().eq(entered));
    assert_eq!(denied(&mut log, 9, &None, try_lock(id(1, 1), "a", 60_000)), Denied::Unnamed);
    taken(&mut log, &caller("ann"), try_lock(id(1, 1), "a", 60_000));
}

#[test]
fn a_grant_names_its_principal_from_the_level_on() {
    for (level, names) in [(LEVEL_PRINCIPALS - 1, ["", ""]), (LEVEL_PRINCIPALS, ["ann", "ben"])] {
        let mut log = with_callers_in(Log::founded_at(level));
        let principal = |log: &Log| log.machine.lock(NS, "a").unwrap().holders[0].principal.clone();
        send(&mut log, 0, &caller("ann"), try_lock(id(1, 1), "a", 5_000));
        send(&mut log, 0, &caller("ben"), wait_lock(id(2, 1), "a", 5_000, 20_000));
        revoke(&mut log, "ann");
        log.restore(Bounds::default());
        assert_eq!(principal(&log), names[0]);
        log.tick(6_000);
        assert_eq!(principal(&log), names[1], "the waiter kept it through the restore");
    }
}

#[test]
fn the_example_of_the_storage_format_is_what_a_node_writes() {
    let example = include_str!("../../FORMAT.md").split("```text\n").find(|block| block.starts_with("02 ")).unwrap();
    let lines = example.lines().take_while(|line| *line != "```");
    let digits = lines.flat_map(|line| line[..20].split_whitespace());
    let example: Vec<u8> = digits.map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect();
    let mut log = with_callers();
    send(&mut log, 0, &caller("ann"), with(try_lock(id(1, 1), "a", 5_000), |acquire| acquire.owner = "me".into()));
    let grant = log.machine.rows().into_iter().find(|(key, _)| key[0] == 3);
    assert_eq!(grant.unwrap().1, example);
}
