use bytes::Bytes;

use super::Transaction;
use crate::{Command, CommandRejection, Effect, Entry, Evaluation, HeldKey, Reply, Request, Script, parse};

fn held_entry(owner: &'static str) -> Entry {
    Entry::Held(HeldKey { owner: Bytes::from_static(owner.as_bytes()), remaining_ms: 9000, hold_count: None })
}

/// Builds a transaction from command lines. `EVAL` is followed by a script body, which receives all keys added so far.
fn parse_transaction(lines: &[&str]) -> Transaction {
    let mut transaction = Transaction::default();
    for line in lines {
        if let Some(body) = line.strip_prefix("EVAL ") {
            let script = Script::parse(body.as_bytes()).expect("understood");
            let keys = transaction.keys().to_vec();
            transaction.add_script(script, keys, vec![Bytes::from_static(b"me")]);
            continue;
        }
        let argv = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
        match parse(&Request { argv }).expect("understood") {
            Command::Keyspace(command) => transaction.add_command(&command),
            Command::Ping(_) => transaction.add_reply(Reply::Status("PONG".into())),
            other => panic!("not a transaction command: {other:?}"),
        }
    }
    transaction
}

fn run_transaction(lines: &[&str], entries: &[Entry]) -> Result<Evaluation, CommandRejection> {
    parse_transaction(lines).evaluate(entries, &[])
}

fn reply_and_effect(lines: &[&str], entries: &[Entry]) -> (Reply, Effect) {
    let evaluation = run_transaction(lines, entries).expect("rejected");
    (evaluation.reply, evaluation.effect)
}

fn array_reply(replies: &[Reply]) -> Reply {
    Reply::Array(replies.to_vec())
}

fn acquire_effect(keys: &[usize], ttl_ms: u64) -> Effect {
    Effect::Acquire { keys: keys.to_vec(), value: Bytes::from_static(b"me"), ttl_ms: Some(ttl_ms), hold_count: None }
}

#[test]
fn commands_see_earlier_writes_and_merge_into_one_effect() {
    let recipe = ["SETNX k me", "PEXPIRE k 700", "PING", "GET k"];
    let (one, pong, me) = (Reply::Integer(1), Reply::Status("PONG".into()), Reply::text("me"));
    assert_eq!(
        reply_and_effect(&recipe, &[Entry::Absent]),
        (array_reply(&[one.clone(), one, pong, me]), acquire_effect(&[0], 700))
    );
    let two = ["SET a me NX PX 5", "SET b me NX PX 5"];
    assert_eq!(
        reply_and_effect(&two, &[Entry::Absent, Entry::Absent]),
        (array_reply(&[Reply::ok(), Reply::ok()]), acquire_effect(&[0, 1], 5))
    );
    assert_eq!(
        reply_and_effect(&two, &[held_entry("you"), Entry::Absent]),
        (array_reply(&[Reply::Nil, Reply::ok()]), acquire_effect(&[1], 5))
    );
    assert_eq!(reply_and_effect(&[], &[]), (array_reply(&[]), Effect::None));
}

#[test]
fn script_in_transaction_sees_earlier_writes() {
    let lines = [
        "SET k me NX PX 5",
        "EVAL if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('PEXPIRE', KEYS[1], 8) end return 1",
    ];
    let replies = array_reply(&[Reply::ok(), Reply::Integer(1)]);
    assert_eq!(reply_and_effect(&lines, &[Entry::Absent]), (replies, acquire_effect(&[0], 8)));
}

#[test]
fn held_lock_can_be_set_without_ttl_only_if_the_transaction_restores_one() {
    let held = [held_entry("me")];
    let (_, effect) = reply_and_effect(&["SET k me", "PEXPIRE k 700"], &held);
    assert_eq!(effect, Effect::Extend { keys: vec![0], ttl_ms: 700, unchecked_keys: vec![] });
    for lines in [&["SET k me"][..], &["PEXPIRE k 700", "SET k me"]] {
        assert_eq!(run_transaction(lines, &held).expect_err("refused").kind, "removes_ttl", "{lines:?}");
    }
}

#[test]
fn command_error_discards_whole_transaction() {
    for failing in ["EVAL return redis.error_reply('NO way')", "EVAL return redis.call('GET')"] {
        let evaluation = run_transaction(&["SET k me NX PX 5", failing], &[Entry::Absent]).expect("rejected");
        assert!(matches!(evaluation.reply, Reply::Error(_)), "{:?}", evaluation.reply);
        assert_eq!(evaluation.effect, Effect::None);
    }
    let wrong_type = reply_and_effect(&["GET a", "DEL b"], &[Entry::NonExclusive, held_entry("me")]);
    assert!(matches!(wrong_type, (Reply::Error(text), Effect::None) if text.starts_with("WRONGTYPE ")));
}

#[test]
fn mixed_effects_are_rejected() {
    let rejection =
        run_transaction(&["SET a me NX PX 5", "DEL b"], &[Entry::Absent, held_entry("me")]).expect_err("refused");
    assert_eq!(rejection.kind, "mixed_effects");
}

#[test]
fn owner_compared_by_client_counts_as_checked() {
    let release = |unchecked: &[usize]| Effect::Release { keys: vec![0], unchecked_keys: unchecked.to_vec() };
    let transaction = parse_transaction(&["DEL k"]);
    let effect = |checked: &[usize]| transaction.evaluate(&[held_entry("me")], checked).expect("rejected").effect;
    assert_eq!(effect(&[0]), release(&[]));
    assert_eq!(effect(&[]), release(&[0]));
}

#[test]
fn scripts_in_transaction_share_budget() {
    let busy = "EVAL for i = 1, 20000 do local x = i end return 1";
    assert!(run_transaction(&[busy], &[]).is_ok());
    assert_eq!(run_transaction(&[busy; 3], &[]).expect_err("refused").kind, "steps");
}
