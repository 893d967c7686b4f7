//! Tests with scripts like those of lock libraries.

mod language;
mod limits;

use bytes::Bytes;

use super::{Script, sha1};
use crate::{CommandRejection, Effect, Entry, Evaluation, HeldKey, OWN_CONNECTION_HINT, Reply};

fn held_entry(owner: &'static str) -> Entry {
    Entry::Held(HeldKey { owner: Bytes::from_static(owner.as_bytes()), remaining_ms: 9000, hold_count: None })
}

/// Runs a script with one key per entry, named `k0`, `k1`, …
fn run_script(body: &str, args: &[&str], entries: &[Entry]) -> Result<Evaluation, CommandRejection> {
    let keys: Vec<_> = (0..entries.len()).map(|index| Bytes::from(format!("k{index}"))).collect();
    let args: Vec<_> = args.iter().map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
    Script::parse(body.as_bytes())?.evaluate(&keys, &args, entries)
}

fn reply_and_effect(body: &str, args: &[&str], entries: &[Entry]) -> (Reply, Effect) {
    let evaluation = run_script(body, args, entries).expect("rejected");
    (evaluation.reply, evaluation.effect)
}

/// Runs a script without keys and returns its reply.
fn script_reply(body: &str) -> Reply {
    reply_and_effect(body, &[], &[]).0
}

fn expect_rejection(body: &str, args: &[&str], entries: &[Entry]) -> CommandRejection {
    run_script(body, args, entries).expect_err("refused")
}

const RELEASE_SCRIPT: &str = "
    local owner = redis.call('GET', KEYS[1])
    if owner == false then return -1 end
    if owner ~= ARGV[1] then return -2 end
    return redis.call('DEL', KEYS[1])";

const EXTEND_SCRIPT: &str = "
    if redis.call('get', KEYS[1]) == ARGV[1] then
        return redis.call('pexpire', KEYS[1], ARGV[2])
    end
    return 0";

const ACQUIRE_ALL_SCRIPT: &str = "
    for _, name in ipairs(KEYS) do
        if redis.call('exists', name) == 1 then return 0 end
    end
    for i = 1, #KEYS do redis.call('set', KEYS[i], ARGV[1], 'PX', ARGV[2]) end
    return #KEYS";

#[test]
fn release_script_releases_only_for_owner() {
    assert_eq!(reply_and_effect(RELEASE_SCRIPT, &["me"], &[Entry::Absent]), (Reply::Integer(-1), Effect::None));
    assert_eq!(reply_and_effect(RELEASE_SCRIPT, &["me"], &[held_entry("you")]), (Reply::Integer(-2), Effect::None));
    let release = Effect::Release { keys: vec![0], unchecked_keys: vec![] };
    let evaluation = run_script(RELEASE_SCRIPT, &["me"], &[held_entry("me")]).expect("rejected");
    assert_eq!((evaluation.reply, evaluation.effect), (Reply::Integer(1), release));
    assert_eq!((evaluation.observed_keys, evaluation.depends_on_ttl), (vec![0], false));
}

/// Spring's `PUB_SUB_LOCK` releases locks this way. `PUBLISH` is a no-op, but clients that wait for the message retry
/// on their own.
#[test]
fn release_script_can_call_publish() {
    let body = "if redis.call('GET', KEYS[1]) ~= ARGV[1] or redis.call('UNLINK', KEYS[1]) ~= 1 then return false end
        return redis.call('PUBLISH', ARGV[2], KEYS[1]) == 0";
    let release = Effect::Release { keys: vec![0], unchecked_keys: vec![] };
    assert_eq!(reply_and_effect(body, &["me", "channel"], &[held_entry("me")]), (Reply::Integer(1), release));
    assert_eq!(reply_and_effect(body, &["me", "channel"], &[held_entry("you")]), (Reply::Nil, Effect::None));
}

#[test]
fn ifeq_with_client_value_counts_as_owner_check() {
    let extend = "return redis.call('SET', KEYS[1], ARGV[1], 'IFEQ', ARGV[1], 'PX', 700)";
    let extended = Effect::Extend { keys: vec![0], ttl_ms: 700, unchecked_keys: vec![] };
    assert_eq!(reply_and_effect(extend, &["me"], &[held_entry("me")]), (Reply::ok(), extended));
    let release = |unchecked: &[usize]| Effect::Release { keys: vec![0], unchecked_keys: unchecked.to_vec() };
    assert_eq!(
        reply_and_effect("return redis.call('DELEX', KEYS[1], 'IFEQ', ARGV[1])", &["me"], &[held_entry("me")]).1,
        release(&[])
    );
    // Comparing the owner with itself proves nothing.
    let read = "return redis.call('DELEX', KEYS[1], 'IFEQ', redis.call('GET', KEYS[1]))";
    assert_eq!(reply_and_effect(read, &[], &[held_entry("me")]).1, release(&[0]));
}

#[test]
fn extend_script_lets_owner_lengthen_or_shorten_ttl() {
    let extend = |ttl_ms| Effect::Extend { keys: vec![0], ttl_ms, unchecked_keys: vec![] };
    assert_eq!(
        reply_and_effect(EXTEND_SCRIPT, &["me", "30000"], &[held_entry("me")]),
        (Reply::Integer(1), extend(30_000))
    );
    assert_eq!(reply_and_effect(EXTEND_SCRIPT, &["me", "5"], &[held_entry("me")]), (Reply::Integer(1), extend(5)));
    assert_eq!(reply_and_effect(EXTEND_SCRIPT, &["me", "5"], &[held_entry("you")]), (Reply::Integer(0), Effect::None));
    assert_eq!(
        reply_and_effect(EXTEND_SCRIPT, &["me", "5"], &[Entry::InLockDelay { remaining_ms: 5 }]).1,
        Effect::None
    );
}

#[test]
fn adding_to_remaining_ttl_marks_ttl_observed() {
    let body = "local left = redis.call('PTTL', KEYS[1])
        if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
        redis.call('PEXPIRE', KEYS[1], ARGV[2] + left)
        return redis.call('PTTL', KEYS[1])";
    let evaluation = run_script(body, &["me", "1000"], &[held_entry("me")]).expect("rejected");
    assert_eq!(evaluation.reply, Reply::Integer(10_000));
    assert_eq!(evaluation.effect, Effect::Extend { keys: vec![0], ttl_ms: 10_000, unchecked_keys: vec![] });
    assert!(evaluation.depends_on_ttl);
}

/// Laravel refreshes its locks this way. A TTL of 0 removes the lock's TTL.
#[test]
fn owner_can_remove_ttl_with_persist() {
    let refresh = "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
        if tonumber(ARGV[2]) > 0 then return redis.call('expire', KEYS[1], ARGV[2]) end
        return {redis.call('persist', KEYS[1]), redis.call('persist', KEYS[1]), redis.call('ttl', KEYS[1])}";
    let extend = |ttl_ms| Effect::Extend { keys: vec![0], ttl_ms, unchecked_keys: vec![] };
    assert_eq!(reply_and_effect(refresh, &["me", "60"], &[held_entry("me")]), (Reply::Integer(1), extend(60_000)));
    // The second `PERSIST` has no TTL to remove, so it returns 0, as in Redis.
    let replies = [1, 0, -1].map(Reply::Integer).to_vec();
    assert_eq!(
        reply_and_effect(refresh, &["me", "0"], &[held_entry("me")]),
        (Reply::Array(replies), extend(Effect::INFINITE_TTL_MS))
    );
    assert_eq!(reply_and_effect(refresh, &["me", "0"], &[held_entry("you")]), (Reply::Integer(0), Effect::None));
    let taken = "redis.call('psetex', KEYS[1], 700, ARGV[1]) return redis.call('persist', KEYS[1])";
    let acquire = Effect::Acquire { keys: vec![0], value: Bytes::from_static(b"me"), ttl_ms: None, hold_count: None };
    assert_eq!(reply_and_effect(taken, &["me"], &[Entry::Absent]), (Reply::Integer(1), acquire));
}

/// Laravel uses this to run a scheduled job on only one host.
#[test]
fn setex_after_exists_check_acquires_only_free_lock() {
    let add = "return redis.call('exists', KEYS[1]) == 0 and redis.call('setex', KEYS[1], ARGV[2], ARGV[1])";
    let acquire =
        Effect::Acquire { keys: vec![0], value: Bytes::from_static(b"me"), ttl_ms: Some(60_000), hold_count: None };
    assert_eq!(reply_and_effect(add, &["me", "60"], &[Entry::Absent]), (Reply::ok(), acquire));
    assert_eq!(reply_and_effect(add, &["me", "60"], &[held_entry("you")]), (Reply::Nil, Effect::None));
}

/// The redis-py 8 scripts never release the lock, whatever TTL is passed.
#[test]
fn preloaded_extend_scripts_require_owner_and_never_release() {
    let run = |name: &str, args: &[&str], entry: Entry| {
        let script =
            Script::preloaded().into_iter().find(|script| script.sha1().to_string() == name).expect("preloaded");
        let args: Vec<_> = args.iter().map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        let evaluation = script.evaluate(&[Bytes::from_static(b"k")], &args, &[entry]).expect("rejected");
        (evaluation.reply, evaluation.effect)
    };
    let extended = |ttl_ms| (Reply::Integer(1), Effect::Extend { keys: vec![0], ttl_ms, unchecked_keys: vec![] });
    let no_effect = |reply| (Reply::Integer(reply), Effect::None);
    let extend = "f335028e570b0f7f958d558097d9857b8dd9b09b";
    let reacquire = "86adac77e1e4eac7090cbbe12386ad98a2b4124c";
    assert_eq!(run(extend, &["me", "1000", "0"], held_entry("me")), extended(10_000));
    assert_eq!(run(extend, &["me", "1000", "1"], held_entry("me")), extended(1000));
    assert_eq!(run(extend, &["me", "-9000", "0"], held_entry("me")), no_effect(1));
    assert_eq!(run(extend, &["me", "0", "1"], held_entry("me")), no_effect(1));
    assert_eq!(run(reacquire, &["me", "1000"], held_entry("me")), extended(1000));
    assert_eq!(run(reacquire, &["me", "0"], held_entry("me")), no_effect(1));
    for entry in [held_entry("you"), Entry::Absent] {
        assert_eq!(run(extend, &["me", "1000", "0"], entry.clone()), no_effect(0));
        assert_eq!(run(reacquire, &["me", "1000"], entry), no_effect(0));
    }
}

#[test]
fn multiple_locks_are_acquired_atomically() {
    let value = Bytes::from_static(b"me");
    let acquire = Effect::Acquire { keys: vec![0, 1], value, ttl_ms: Some(5000), hold_count: None };
    let free = [Entry::Absent, Entry::Absent];
    assert_eq!(reply_and_effect(ACQUIRE_ALL_SCRIPT, &["me", "5000"], &free), (Reply::Integer(2), acquire));
    let one_held =
        run_script(ACQUIRE_ALL_SCRIPT, &["me", "5000"], &[Entry::Absent, held_entry("you")]).expect("rejected");
    assert_eq!((one_held.reply, one_held.effect), (Reply::Integer(0), Effect::None));
    assert_eq!(one_held.observed_keys, [0, 1]);
}

#[test]
fn held_lock_can_be_set_without_ttl_only_if_the_script_restores_one() {
    let set = "redis.call('MSET', KEYS[1], ARGV[1])";
    let obtain = format!("{set} return redis.call('PEXPIRE', KEYS[1], 700)");
    let extended = Effect::Extend { keys: vec![0], ttl_ms: 700, unchecked_keys: vec![] };
    assert_eq!(reply_and_effect(&obtain, &["me"], &[held_entry("me")]), (Reply::Integer(1), extended));
    assert_eq!(expect_rejection(&obtain, &["me"], &[held_entry("you")]).kind, "changes_owner");
    for body in [set.to_owned(), format!("redis.call('PEXPIRE', KEYS[1], 700) {set}")] {
        assert_eq!(expect_rejection(&body, &["me"], &[held_entry("me")]).kind, "removes_ttl", "{body}");
    }
}

#[test]
fn reentrant_lock_cannot_lose_its_ttl() {
    let held = [Entry::Held(HeldKey { owner: Bytes::from_static(b"me"), remaining_ms: 9000, hold_count: Some(1) })];
    for (command, has_hint) in [("'persist', KEYS[1]", false), ("'set', KEYS[1], ARGV[1]", true)] {
        let body = format!("redis.call('hincrby', KEYS[1], ARGV[1], 1) return redis.call({command})");
        let rejection = expect_rejection(&body, &["me"], &held);
        assert_eq!(rejection.kind, "removes_ttl", "{body}");
        assert_eq!(rejection.message.contains(OWN_CONNECTION_HINT), has_hint, "{rejection}");
    }
}

#[test]
fn later_commands_see_earlier_writes() {
    let body = "if redis.call('MSETNX', KEYS[1], ARGV[1], KEYS[2], ARGV[1]) == 0 then return redis.error_reply('BUSY taken') end
        for _, k in ipairs(KEYS) do redis.call('PEXPIRE', k, 700) end
        return {redis.call('GET', KEYS[2]), redis.call('PTTL', KEYS[1]), redis.call('SET', KEYS[1], 'x', 'NX')}";
    let (reply, effect) = reply_and_effect(body, &["me"], &[Entry::Absent, Entry::Absent]);
    assert_eq!(reply, Reply::Array(vec![Reply::text("me"), Reply::Integer(700), Reply::Nil]));
    let value = Bytes::from_static(b"me");
    assert_eq!(effect, Effect::Acquire { keys: vec![0, 1], value, ttl_ms: Some(700), hold_count: None });
    assert_eq!(
        reply_and_effect(body, &["me"], &[Entry::Absent, held_entry("you")]).0,
        Reply::Error("BUSY taken".into())
    );
}

#[test]
fn acquire_then_release_has_no_effect() {
    let body = "redis.call('SET', KEYS[1], 'x', 'PX', 5) return redis.call('DEL', KEYS[1])";
    let evaluation = run_script(body, &[], &[Entry::Absent]).expect("rejected");
    assert_eq!((evaluation.reply, evaluation.effect), (Reply::Integer(1), Effect::None));
    assert_eq!(evaluation.observed_keys, [0]);
}

#[test]
fn incompatible_effects_reject_whole_script() {
    let mixed = "redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[2], 'x', 'PX', 5)";
    assert_eq!(expect_rejection(mixed, &[], &[held_entry("x"), Entry::Absent]).kind, "mixed_effects");
    let again = "redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[1], 'x', 'PX', 5)";
    assert_eq!(expect_rejection(again, &[], &[held_entry("x")]).kind, "mixed_effects");
    let times = "redis.call('PEXPIRE', KEYS[1], 5) redis.call('PEXPIRE', KEYS[2], 6)";
    assert_eq!(expect_rejection(times, &[], &[held_entry("x"), held_entry("x")]).kind, "different_values");
    let owners = "redis.call('SET', KEYS[1], 'a', 'PX', 5) redis.call('SET', KEYS[2], 'b', 'PX', 5)";
    assert_eq!(expect_rejection(owners, &[], &[Entry::Absent, Entry::Absent]).kind, "different_values");
    let other = expect_rejection("redis.pcall('SET', KEYS[1], 'a', 'PX', 5)", &[], &[held_entry("x")]);
    assert_eq!(other.kind, "changes_owner");
}

#[test]
fn owner_check_requires_value_supplied_by_client() {
    let unchecked_keys = |body: &str| match reply_and_effect(body, &["me"], &[held_entry("me"), held_entry("me")]).1 {
        Effect::Release { unchecked_keys, .. } | Effect::Extend { unchecked_keys, .. } => unchecked_keys,
        other => panic!("{other:?} has no checks"),
    };
    let none: [usize; 0] = [];
    assert_eq!(unchecked_keys("if ARGV[1] == redis.call('GET', KEYS[1]) then redis.call('DEL', KEYS[1]) end"), none);
    assert_eq!(
        unchecked_keys("if redis.call('MGET', KEYS[2], KEYS[1])[2] == 'me' then redis.call('DEL', KEYS[1]) end"),
        none
    );
    assert_eq!(
        unchecked_keys("if redis.call('GETRANGE', KEYS[1], 0, 1) ~= 'me' then return 0 end redis.call('DEL', KEYS[1])"),
        none
    );
    // None of these counts as an owner check. The owner is either not compared, compared with itself or another key's
    // owner, compared only as an empty substring, or compared after the release.
    assert_eq!(unchecked_keys("redis.call('DEL', KEYS[1])"), [0]);
    assert_eq!(unchecked_keys("if redis.call('GET', KEYS[1]) then redis.call('DEL', KEYS[1]) end"), [0]);
    let itself = "local a, b = redis.call('GET', KEYS[1]), redis.call('GET', KEYS[1]) .. ''
        if a == b then redis.call('DEL', KEYS[1]) end";
    assert_eq!(unchecked_keys(itself), [0]);
    let another = "if redis.call('GET', KEYS[1]) == redis.call('GET', KEYS[2]) then redis.call('DEL', KEYS[1]) end";
    assert_eq!(unchecked_keys(another), [0]);
    assert_eq!(
        unchecked_keys("if redis.call('GETRANGE', KEYS[1], 5, 9) == '' then redis.call('DEL', KEYS[1]) end"),
        [0]
    );
    assert_eq!(unchecked_keys("redis.call('DEL', KEYS[1]) return redis.call('GET', KEYS[1]) == ARGV[1]"), [0]);
    let written_back = "return redis.call('SET', KEYS[1], redis.call('GET', KEYS[1]), 'PX', 5)";
    assert_eq!(unchecked_keys(written_back), [0]);
}

#[test]
fn command_error_aborts_script_without_effect() {
    let body = "redis.call('DEL', KEYS[1])\nreturn redis.call('PEXPIRE', KEYS[2], 'soon')";
    let (reply, effect) = reply_and_effect(body, &[], &[held_entry("x"), held_entry("x")]);
    let name = sha1(body.as_bytes());
    let text = format!("ERR value is not an integer or out of range script: {name}, on @user_script:2.");
    assert_eq!((reply, effect), (Reply::Error(text), Effect::None));
}

#[test]
fn pcall_returns_error_as_value() {
    let body = "local r = redis.pcall('GET', KEYS[1]) if r.err then return {1, r.err} end return r";
    let Reply::Array(items) = reply_and_effect(body, &[], &[Entry::NonExclusive]).0 else { panic!("not an array") };
    assert!(matches!(&items[1], Reply::Bulk(text) if text.starts_with(b"WRONGTYPE ")));
    let whole = reply_and_effect(
        "redis.call('DEL', KEYS[2]) return redis.pcall('GET', KEYS[1])",
        &[],
        &[Entry::NonExclusive, held_entry("x")],
    );
    assert!(matches!(whole.0, Reply::Error(text) if text.starts_with("WRONGTYPE ")));
    assert_eq!(whole.1, Effect::Release { keys: vec![1], unchecked_keys: vec![1] });
}

#[test]
fn undeclared_keys_are_rejected() {
    let rejection = expect_rejection("return redis.call('GET', 'k' .. '9')", &[], &[Entry::Absent]);
    assert_eq!(rejection.kind, "undeclared_key");
    assert!(rejection.message.contains("'k9'") && rejection.message.contains("KEYS"), "{}", rejection.message);
}

#[test]
fn duplicate_keys_are_treated_as_one() {
    let script = Script::parse(ACQUIRE_ALL_SCRIPT.as_bytes()).expect("understood");
    let keys = [Bytes::from_static(b"a"), Bytes::from_static(b"b"), Bytes::from_static(b"a")];
    let args = [Bytes::from_static(b"me"), Bytes::from_static(b"5")];
    let evaluation = script.evaluate(&keys, &args, &[Entry::Absent, Entry::Absent, Entry::Absent]).expect("rejected");
    assert_eq!(evaluation.reply, Reply::Integer(3));
    assert!(matches!(evaluation.effect, Effect::Acquire { keys, .. } if keys == [0, 1]));
    assert_eq!(evaluation.observed_keys, [0, 1]);
}
