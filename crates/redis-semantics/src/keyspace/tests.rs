use bytes::Bytes;

use crate::{Command, CommandRejection, Effect, Entry, Evaluation, HeldKey, Reply, Request, parse};

fn held_entry(owner: &'static str, remaining_ms: u64) -> Entry {
    Entry::Held(HeldKey { owner: Bytes::from_static(owner.as_bytes()), remaining_ms, hold_count: None })
}

/// Evaluates a command against the given key states.
fn try_evaluate(line: &str, entries: &[Entry]) -> Result<Evaluation, CommandRejection> {
    let argv = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    match parse(&Request { argv }).expect("understood") {
        Command::Keyspace(command) => command.evaluate(entries),
        other => panic!("{other:?} has no keys"),
    }
}

fn evaluate(line: &str, entries: &[Entry]) -> Evaluation {
    try_evaluate(line, entries).expect("rejected")
}

fn rejection_kind(line: &str, entries: &[Entry]) -> &'static str {
    let rejection = try_evaluate(line, entries).expect_err("refused");
    assert!(rejection.message.starts_with("LEASEHOLD the lock '"), "{}", rejection.message);
    rejection.kind
}

fn reply_and_effect(line: &str, entry: Entry) -> (Reply, Effect) {
    let evaluated = evaluate(line, &[entry]);
    (evaluated.reply, evaluated.effect)
}

fn acquire_effect(ttl_ms: Option<u64>) -> Effect {
    Effect::Acquire { keys: vec![0], value: Bytes::from_static(b"me"), ttl_ms, hold_count: None }
}

fn extend_effect(ttl_ms: u64, unchecked_keys: &[usize]) -> Effect {
    Effect::Extend { keys: vec![0], ttl_ms, unchecked_keys: unchecked_keys.to_vec() }
}

#[test]
fn set_acquires_free_lock() {
    assert_eq!(reply_and_effect("SET k me NX PX 30000", Entry::Absent), (Reply::ok(), acquire_effect(Some(30_000))));
    assert_eq!(reply_and_effect("SET k me EX 30 NX", Entry::Absent), (Reply::ok(), acquire_effect(Some(30_000))));
    assert_eq!(reply_and_effect("SET k me", Entry::Absent), (Reply::ok(), acquire_effect(None)));
    assert_eq!(reply_and_effect("SETNX k me", Entry::Absent), (Reply::Integer(1), acquire_effect(None)));
    assert_eq!(reply_and_effect("SET k me XX PX 5", Entry::Absent), (Reply::Nil, Effect::None));
}

#[test]
fn set_nx_on_existing_key_has_no_effect() {
    for entry in
        [held_entry("you", 5), held_entry("me", 5), Entry::InLockDelay { remaining_ms: 5 }, Entry::NonExclusive]
    {
        assert_eq!(reply_and_effect("SET k me NX PX 9", entry.clone()), (Reply::Nil, Effect::None));
        assert_eq!(reply_and_effect("SETNX k me", entry.clone()), (Reply::Integer(0), Effect::None));
        let all = evaluate("MSETNX a me k me", &[Entry::Absent, entry]);
        assert_eq!((all.reply, all.effect), (Reply::Integer(0), Effect::None));
    }
}

#[test]
fn set_with_same_value_extends_and_counts_as_owner_check() {
    assert_eq!(reply_and_effect("SET k me XX PX 9", held_entry("me", 500)), (Reply::ok(), extend_effect(9, &[])));
    assert_eq!(reply_and_effect("SET k me PX 9", held_entry("me", 500)), (Reply::ok(), extend_effect(9, &[])));
    assert!(!evaluate("SET k me PX 9", &[held_entry("me", 500)]).depends_on_ttl);
}

#[test]
fn set_cannot_change_owner_or_remove_ttl() {
    assert_eq!(rejection_kind("SET k me PX 9", &[held_entry("you", 5)]), "changes_owner");
    assert_eq!(rejection_kind("SET k me XX PX 9", &[held_entry("you", 5)]), "changes_owner");
    assert_eq!(rejection_kind("MSET k me", &[held_entry("you", 5)]), "changes_owner");
    assert_eq!(rejection_kind("SET k me", &[held_entry("me", 5)]), "removes_ttl");
    assert_eq!(rejection_kind("SET k me XX", &[Entry::InLockDelay { remaining_ms: 5 }]), "lock_delay");
    assert_eq!(rejection_kind("SET k me", &[Entry::NonExclusive]), "other_mode");
}

#[test]
fn set_ifeq_extends_only_for_owner() {
    let line = "SET k me PX 9 IFEQ me";
    assert_eq!(reply_and_effect(line, held_entry("me", 500)), (Reply::ok(), extend_effect(9, &[])));
    for entry in [held_entry("you", 500), Entry::Absent, Entry::InLockDelay { remaining_ms: 5 }] {
        assert_eq!(reply_and_effect(line, entry), (Reply::Nil, Effect::None));
    }
    assert!(
        matches!(reply_and_effect(line, Entry::NonExclusive).0, Reply::Error(text) if text.starts_with("WRONGTYPE "))
    );
    assert_eq!(rejection_kind("SET k you PX 9 IFEQ me", &[held_entry("me", 500)]), "changes_owner");
    assert_eq!(rejection_kind("SET k me IFEQ me", &[held_entry("me", 500)]), "removes_ttl");
}

#[test]
fn set_get_returns_previous_value() {
    let me = || Reply::text("me");
    assert_eq!(reply_and_effect("SET k me PX 9 GET", held_entry("me", 5)), (me(), extend_effect(9, &[])));
    assert_eq!(reply_and_effect("SET k me PX 9 NX GET", Entry::Absent), (Reply::Nil, acquire_effect(Some(9))));
    assert_eq!(reply_and_effect("SET k you PX 9 NX GET", held_entry("me", 5)), (me(), Effect::None));
    assert_eq!(reply_and_effect("SET k you PX 9 GET IFEQ you", held_entry("me", 5)), (me(), Effect::None));
    assert!(
        matches!(reply_and_effect("SET k me NX GET", Entry::NonExclusive).0, Reply::Error(text) if text.starts_with("WRONGTYPE "))
    );
}

#[test]
fn delex_ifeq_releases_only_for_owner() {
    let release = |unchecked: &[usize]| Effect::Release { keys: vec![0], unchecked_keys: unchecked.to_vec() };
    assert_eq!(reply_and_effect("DELEX k IFEQ me", held_entry("me", 5)), (Reply::Integer(1), release(&[])));
    assert_eq!(reply_and_effect("DELEX k IFEQ me", held_entry("you", 5)), (Reply::Integer(0), Effect::None));
    assert_eq!(reply_and_effect("DELEX k IFEQ me", Entry::Absent), (Reply::Integer(0), Effect::None));
    assert_eq!(reply_and_effect("DELEX k", held_entry("me", 5)), (Reply::Integer(1), release(&[0])));
    let wrong_type = Reply::Error("ERR Key should be of string type if conditions are specified".into());
    assert_eq!(reply_and_effect("DELEX k IFEQ me", Entry::NonExclusive), (wrong_type, Effect::None));
}

#[test]
fn publish_returns_zero_and_has_no_effect() {
    let published = evaluate("PUBLISH channel message", &[]);
    assert_eq!((published.reply, published.effect, published.observed_keys), (Reply::Integer(0), Effect::None, vec![]));
}

#[test]
fn del_releases_held_locks_without_owner_check() {
    let entries = [held_entry("me", 5), Entry::Absent, held_entry("you", 7)];
    let deleted = evaluate("DEL a b c a", &entries);
    assert_eq!(deleted.reply, Reply::Integer(2));
    assert_eq!(deleted.effect, Effect::Release { keys: vec![0, 2], unchecked_keys: vec![0, 2] });
    assert_eq!(deleted.observed_keys, [0, 1, 2]);
    assert_eq!(rejection_kind("UNLINK k", &[Entry::NonExclusive]), "other_mode");
    assert_eq!(rejection_kind("DEL k", &[Entry::InLockDelay { remaining_ms: 5 }]), "lock_delay");
}

#[test]
fn expire_extends_shortens_or_releases() {
    assert_eq!(reply_and_effect("PEXPIRE k 900", held_entry("me", 5)), (Reply::Integer(1), extend_effect(900, &[])));
    assert_eq!(reply_and_effect("EXPIRE k 1", held_entry("me", 5000)), (Reply::Integer(1), extend_effect(1000, &[0])));
    let release = Effect::Release { keys: vec![0], unchecked_keys: vec![0] };
    assert_eq!(reply_and_effect("PEXPIRE k 0", held_entry("me", 5)), (Reply::Integer(1), release.clone()));
    assert_eq!(reply_and_effect("EXPIRE k -1", held_entry("me", 5)), (Reply::Integer(1), release));
    assert_eq!(reply_and_effect("PEXPIRE k 5", Entry::Absent), (Reply::Integer(0), Effect::None));
    assert_eq!(rejection_kind("PEXPIRE k 5", &[Entry::InLockDelay { remaining_ms: 5 }]), "lock_delay");
    assert_eq!(rejection_kind("PEXPIRE k 5", &[Entry::NonExclusive]), "other_mode");
    // The policy for unchecked changes applies only if the TTL is shortened, so the result depends on the remaining
    // TTL.
    assert!(evaluate("PEXPIRE k 900", &[held_entry("me", 5)]).depends_on_ttl);
}

#[test]
fn expire_respects_nx_xx_gt_and_lt() {
    let nothing = (Reply::Integer(0), Effect::None);
    assert_eq!(reply_and_effect("PEXPIRE k 900 NX", held_entry("me", 5)), nothing);
    assert_eq!(reply_and_effect("PEXPIRE k 900 XX", held_entry("me", 5)).0, Reply::Integer(1));
    assert_eq!(reply_and_effect("PEXPIRE k 900 GT", held_entry("me", 900)), nothing);
    assert_eq!(reply_and_effect("PEXPIRE k 901 GT", held_entry("me", 900)).0, Reply::Integer(1));
    assert_eq!(reply_and_effect("PEXPIRE k 900 LT", held_entry("me", 900)), nothing);
    assert!(evaluate("PEXPIRE k 900 LT", &[held_entry("me", 900)]).depends_on_ttl);
}

#[test]
fn read_commands_return_owner_and_ttl() {
    assert_eq!(reply_and_effect("GET k", held_entry("me", 5)).0, Reply::text("me"));
    assert_eq!(reply_and_effect("GET k", Entry::Absent).0, Reply::Nil);
    assert_eq!(reply_and_effect("STRLEN k", held_entry("me", 5)).0, Reply::Integer(2));
    let mget = evaluate("MGET a b c a", &[held_entry("me", 5), Entry::Absent, Entry::NonExclusive]);
    let me = || Reply::text("me");
    assert_eq!(mget.reply, Reply::Array(vec![me(), Reply::Nil, Reply::Nil, me()]));
    assert_eq!(reply_and_effect("EXISTS k", Entry::NonExclusive).0, Reply::Integer(1));
    assert_eq!(evaluate("EXISTS k k b", &[held_entry("me", 5), Entry::Absent]).reply, Reply::Integer(2));
    assert_eq!(reply_and_effect("PTTL k", held_entry("me", 1499)).0, Reply::Integer(1499));
    assert_eq!(reply_and_effect("TTL k", held_entry("me", 1499)).0, Reply::Integer(1));
    assert_eq!(reply_and_effect("TTL k", held_entry("me", 1500)).0, Reply::Integer(2));
    assert_eq!(reply_and_effect("PTTL k", Entry::Absent).0, Reply::Integer(-2));
    assert!(evaluate("TTL k", &[held_entry("me", 5)]).depends_on_ttl);
    assert!(!evaluate("TTL k", &[Entry::Absent]).depends_on_ttl);
}

#[test]
fn getrange_matches_redis() {
    let part = |range: &str| reply_and_effect(&format!("GETRANGE k {range}"), held_entry("abcdef", 5)).0;
    for (range, expected) in [
        ("0 2", "abc"),
        ("0 -1", "abcdef"),
        ("-3 -2", "de"),
        ("4 99", "ef"),
        ("3 1", ""),
        ("-2 -3", ""),
        ("9 12", ""),
        ("-99 0", "a"),
    ] {
        assert_eq!(part(range), Reply::text(expected), "{range}");
    }
    assert_eq!(reply_and_effect("SUBSTR k 0 -1", Entry::Absent).0, Reply::text(""));
}

#[test]
fn key_in_lock_delay_has_placeholder_owner() {
    let delayed = Entry::InLockDelay { remaining_ms: 70 };
    assert_eq!(reply_and_effect("GET k", delayed.clone()).0, Reply::text("leasehold:lock-delay"));
    assert_eq!(reply_and_effect("EXISTS k", delayed.clone()).0, Reply::Integer(1));
    assert_eq!(reply_and_effect("PTTL k", delayed).0, Reply::Integer(70));
}

#[test]
fn reading_lock_in_other_mode_returns_wrongtype() {
    for line in ["GET k", "STRLEN k", "GETRANGE k 0 1", "PTTL k"] {
        let Reply::Error(text) = reply_and_effect(line, Entry::NonExclusive).0 else { panic!("{line} did not fail") };
        assert!(text.starts_with("WRONGTYPE ") && text.contains("native API"), "{text}");
    }
}

#[test]
fn msetnx_acquires_all_keys_and_rejects_different_owners() {
    let taken = evaluate("MSETNX a me b me", &[Entry::Absent, Entry::Absent]);
    let keys = vec![0, 1];
    assert_eq!(
        taken.effect,
        Effect::Acquire { hold_count: None, keys, value: Bytes::from_static(b"me"), ttl_ms: None }
    );
    assert_eq!(rejection_kind("MSETNX a me b you", &[Entry::Absent, Entry::Absent]), "different_values");
    assert_eq!(evaluate("MSET a you a me", &[Entry::Absent]).effect, acquire_effect(None));
}

#[test]
fn setex_and_psetex_behave_like_set_with_ttl() {
    for line in ["SETEX k 9 me", "PSETEX k 9000 me", "SET k me PX 9000"] {
        assert_eq!(reply_and_effect(line, Entry::Absent), (Reply::ok(), acquire_effect(Some(9000))), "{line}");
        assert_eq!(reply_and_effect(line, held_entry("me", 10_000)), (Reply::ok(), extend_effect(9000, &[])), "{line}");
        assert_eq!(rejection_kind(line, &[held_entry("you", 5)]), "changes_owner", "{line}");
        assert_eq!(rejection_kind(line, &[Entry::InLockDelay { remaining_ms: 5 }]), "lock_delay", "{line}");
    }
}

#[test]
fn persist_removes_ttl_of_held_lock() {
    assert_eq!(
        reply_and_effect("PERSIST k", held_entry("me", 5)),
        (Reply::Integer(1), extend_effect(Effect::INFINITE_TTL_MS, &[0]))
    );
    assert!(evaluate("PERSIST k", &[held_entry("me", 5)]).depends_on_ttl, "shortening depends on the current TTL");
    assert_eq!(reply_and_effect("PERSIST k", Entry::Absent), (Reply::Integer(0), Effect::None));
    assert_eq!(rejection_kind("PERSIST k", &[Entry::InLockDelay { remaining_ms: 5 }]), "lock_delay");
    assert_eq!(rejection_kind("PERSIST k", &[Entry::NonExclusive]), "other_mode");
}
