//! Fuzzes Redis scripts. Each input is used both as source text and to drive the tests' script generator.

use bytes::Bytes;
use leasehold_redis_semantics::{Effect, Entry, HeldKey, Script};

#[path = "../../../../crates/redis-semantics/tests/support/programs.rs"]
mod programs;

fn check_evaluation(script: &Script) {
    let keys = ["k1", "k2", "redisson_unlock_latch:{k1}:1", "redisson_lock_token:{k1}"].map(Bytes::from);
    let args = [Bytes::from_static(b"me"), Bytes::from_static(b"30000")];
    let held =
        |owner, hold_count| Entry::Held(HeldKey { owner: Bytes::from_static(owner), remaining_ms: 1000, hold_count });
    let latch = Entry::Latch { result: "0".into(), remaining_ms: 5 };
    for [first, second, latch] in [
        [Entry::Absent, Entry::Absent, Entry::Absent],
        [held(b"me", None), held(b"me", None), Entry::Absent],
        [held(b"me", Some(1)), held(b"you", Some(i64::MAX)), Entry::Absent],
        [held(b"you", None), Entry::Absent, latch],
        [Entry::InLockDelay { remaining_ms: 5 }, Entry::NonExclusive, Entry::Absent],
    ] {
        let entries = [first, second, latch, Entry::LatestToken("7".into())];
        let Ok(evaluated) = script.evaluate(&keys, &args, &entries) else { continue };
        for (key, entry) in entries.iter().enumerate().filter(|(key, _)| evaluated.effect.modifies(*key)) {
            assert!(evaluated.observed_keys.contains(&key));
            assert!(match evaluated.effect {
                Effect::Acquire { .. } => *entry == Entry::Absent,
                Effect::Recount { key: lock, .. } if key != lock =>
                    matches!(entry, Entry::Absent | Entry::Latch { .. }),
                Effect::DeleteLatch { .. } => matches!(entry, Entry::Latch { .. }),
                _ => matches!(entry, Entry::Held(_)),
            });
        }
    }
}

pub fn run(data: &[u8]) -> bool {
    let script = Script::parse(data);
    if let Ok(script) = &script {
        check_evaluation(script);
    }
    check_evaluation(
        &Script::parse(programs::generate_program(data).as_bytes()).expect("generated scripts should parse"),
    );
    script.is_ok()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let generated = (0..8u8).map(|seed| programs::generate_program(&[seed.wrapping_mul(37); 60]).into_bytes());
    let unlock_script =
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";
    generated.chain([unlock_script.as_bytes().to_vec()]).collect()
}
