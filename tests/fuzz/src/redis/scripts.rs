//! Fuzzes Redis scripts. Each input is used both as source text and to drive the tests' script generator.

use bytes::Bytes;
use leasehold_redis::{Effect, Entry, HeldKey, Script};

#[path = "../../../../crates/redis/tests/support/programs.rs"]
mod programs;

fn check_evaluation(script: &Script) {
    let keys = [Bytes::from_static(b"k1"), Bytes::from_static(b"k2")];
    let args = [Bytes::from_static(b"me"), Bytes::from_static(b"30000")];
    let held = |owner| Entry::Held(HeldKey { owner: Bytes::from_static(owner), remaining_ms: 1000 });
    for entries in [
        [Entry::Absent, Entry::Absent],
        [held(b"me"), held(b"me")],
        [held(b"you"), Entry::Absent],
        [Entry::InLockDelay { remaining_ms: 5 }, Entry::NonExclusive],
    ] {
        let Ok(evaluated) = script.evaluate(&keys, &args, &entries) else { continue };
        let changed = match &evaluated.effect {
            Effect::None => continue,
            Effect::Acquire { keys, .. } | Effect::Extend { keys, .. } | Effect::Release { keys, .. } => keys,
        };
        for key in changed {
            let must_be_free = matches!(evaluated.effect, Effect::Acquire { .. });
            assert!(evaluated.observed_keys.contains(key));
            assert!(if must_be_free {
                entries[*key] == Entry::Absent
            } else {
                matches!(entries[*key], Entry::Held(_))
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
