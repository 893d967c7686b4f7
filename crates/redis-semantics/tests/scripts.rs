//! Property tests: evaluating a random program terminates and upholds the invariants.

#[path = "support/programs.rs"]
mod programs;

use bytes::Bytes;
use leasehold_redis_semantics::{Effect, Entry, HeldKey, Reply, Script};
use proptest::{collection::vec, prelude::*};

fn arb_entry() -> impl Strategy<Value = Entry> {
    let held =
        |owner| Entry::Held(HeldKey { owner: Bytes::from_static(owner), remaining_ms: 40_000, hold_count: None });
    prop_oneof![
        4 => Just(Entry::Absent),
        4 => Just(held(b"me")),
        2 => Just(held(b"you")),
        1 => Just(Entry::InLockDelay { remaining_ms: 5 }),
        1 => Just(Entry::NonExclusive),
    ]
}

fn reply_depth(reply: &Reply) -> usize {
    match reply {
        Reply::Array(items) => 1 + items.iter().map(reply_depth).max().unwrap_or_default(),
        _ => 0,
    }
}

/// Generates Lua tokens in random order.
fn arb_token_sequence() -> impl Strategy<Value = String> {
    let words = [
        "local",
        "x",
        "=",
        "1",
        "'s'",
        "redis.call",
        "(",
        ")",
        "'GET'",
        ",",
        "KEYS",
        "[",
        "]",
        "if",
        "then",
        "else",
        "elseif",
        "end",
        "for",
        "in",
        "ipairs",
        "do",
        "while",
        "true",
        "nil",
        "return",
        "==",
        "..",
        "and",
        "not",
        "-",
        "#",
        "{",
        "}",
        ".",
        "function",
        "f",
        "break",
        ";",
        "--",
        "[[",
        "]]",
        "\n",
        "\"",
        "\\",
        "0x",
        "1e",
    ];
    vec(proptest::sample::select(words.to_vec()), 0..60).prop_map(|words| words.join(" "))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]
    #[test]
    fn random_scripts_terminate_and_uphold_invariants(bytes in vec(any::<u8>(), 0..200), first in arb_entry(), second in arb_entry()) {
        let body = programs::generate_program(&bytes);
        let script = Script::parse(body.as_bytes()).expect("generated scripts should parse");
        let keys = [Bytes::from_static(b"k1"), Bytes::from_static(b"k2")];
        let args = [Bytes::from_static(b"me"), Bytes::from_static(b"30000")];
        let entries = [first, second];
        match script.evaluate(&keys, &args, &entries) {
            Ok(evaluated) => {
                let (changed, absent) = match &evaluated.effect {
                    Effect::None => (&vec![], false),
                    Effect::Acquire { keys, .. } => (keys, true),
                    Effect::Extend { keys, .. } | Effect::Release { keys, .. } => (keys, false),
                    Effect::Recount { key, .. } | Effect::DeleteLatch { key } => (&vec![*key], false),
                };
                for key in changed {
                    prop_assert!(evaluated.observed_keys.contains(key));
                    let as_expected = if absent { entries[*key] == Entry::Absent } else { matches!(entries[*key], Entry::Held(_)) };
                    prop_assert!(as_expected, "{:?} on {:?}: {}", evaluated.effect, entries, body);
                }
                prop_assert!(reply_depth(&evaluated.reply) <= 17);
                // Evaluation is deterministic.
                prop_assert_eq!(script.evaluate(&keys, &args, &entries), Ok(evaluated));
            }
            Err(rejection) => prop_assert!(rejection.message.starts_with("LEASEHOLD "), "{}", rejection.message),
        }
    }

    /// The result must not depend on the state of an unobserved key, or on an unobserved TTL.
    #[test]
    fn unobserved_state_does_not_affect_result(bytes in vec(any::<u8>(), 0..200), entries in [arb_entry(), arb_entry()], other in arb_entry()) {
        let script = Script::parse(programs::generate_program(&bytes).as_bytes()).expect("understood");
        let keys = [Bytes::from_static(b"k1"), Bytes::from_static(b"k2")];
        let args = [Bytes::from_static(b"me"), Bytes::from_static(b"30000")];
        let Ok(evaluated) = script.evaluate(&keys, &args, &entries) else { return Ok(()) };
        for key in 0..2 {
            let mut changed = entries.clone();
            if !evaluated.observed_keys.contains(&key) {
                changed[key] = other.clone();
            } else if let Entry::Held(held) = &mut changed[key] && !evaluated.depends_on_ttl {
                held.remaining_ms = 7;
            }
            prop_assert_eq!(script.evaluate(&keys, &args, &changed), Ok(evaluated.clone()));
        }
    }

    #[test]
    fn arbitrary_script_text_does_not_panic(body in prop_oneof![arb_token_sequence(), ".{0,80}"]) {
        if let Ok(script) = Script::parse(body.as_bytes()) {
            let _ = script.evaluate(&[Bytes::from_static(b"k")], &[], &[Entry::Absent]);
        }
    }
}
