//! Checks random commands on three keys against a small model of Redis.

use std::collections::BTreeMap;

use bytes::Bytes;
use leasehold_redis_semantics::{Command, Effect, Entry, Evaluation, HeldKey, Reply, Request, parse};
use proptest::{collection::vec, prelude::*};

const KEYS: [&str; 3] = ["a", "b", "c"];
const SET_OPTIONS: &[&str] = &["", " NX", " XX", " IFEQ me", " IFEQ you", " GET", " NX GET", " GET IFEQ me"];
/// The TTL that a policy would assign to a lock acquired without one.
const POLICY_TTL_MS: u64 = 7000;

/// Maps each key to its value and remaining TTL.
#[derive(Debug, Default, Clone, PartialEq)]
struct RedisModel(BTreeMap<String, (String, Option<u64>)>);

/// Something that Redis allows but a lock service must reject.
#[derive(Debug, PartialEq)]
enum UnsupportedBehavior {
    None,
    ChangesOwner,
    RemovesTtl,
    DifferentValues,
}

impl RedisModel {
    fn advance_time(&mut self, ms: u64) {
        self.0.retain(|_, (_, left)| left.is_none_or(|left| left >= ms));
        self.0.values_mut().for_each(|(_, left)| *left = left.map(|left| left - ms));
    }

    fn put(&mut self, key: &str, value: &str, ttl: Option<u64>) -> UnsupportedBehavior {
        match self.0.insert(key.into(), (value.into(), ttl)) {
            Some((old, _)) if old != value => UnsupportedBehavior::ChangesOwner,
            Some(_) if ttl.is_none() => UnsupportedBehavior::RemovesTtl,
            _ => UnsupportedBehavior::None,
        }
    }

    /// Executes a command, and returns its reply and any unsupported behavior that it required.
    fn execute(&mut self, words: &[&str]) -> (Reply, UnsupportedBehavior) {
        let supported = |reply| (reply, UnsupportedBehavior::None);
        let count = |number: usize| Reply::Integer(number as i64);
        let key = words[1];
        match (words[0], &words[2..]) {
            ("GET", _) => supported(self.0.get(key).map_or(Reply::Nil, |(value, _)| Reply::text(value.clone()))),
            ("STRLEN", _) => supported(count(self.0.get(key).map_or(0, |(value, _)| value.len()))),
            ("EXISTS", _) => supported(count(words[1..].iter().filter(|key| self.0.contains_key(**key)).count())),
            ("DELEX", [_, value]) => {
                let is_equal = self.0.get(key).is_some_and(|(owner, _)| owner == value);
                supported(count(usize::from(is_equal && self.0.remove(key).is_some())))
            }
            ("DEL" | "UNLINK", _) => supported(count(words[1..].iter().filter_map(|key| self.0.remove(*key)).count())),
            ("PTTL" | "TTL", _) => supported(Reply::Integer(match self.0.get(key) {
                None => -2,
                Some((_, None)) => -1,
                Some((_, Some(left))) if words[0] == "TTL" => (*left as i64 + 500) / 1000,
                Some((_, Some(left))) => *left as i64,
            })),
            ("PEXPIRE" | "EXPIRE", [time]) => {
                let ms = time.parse::<i64>().expect("a number") * if words[0] == "EXPIRE" { 1000 } else { 1 };
                let Some((_, left)) = self.0.get_mut(key) else { return supported(Reply::Integer(0)) };
                *left = u64::try_from(ms).ok();
                if ms <= 0 {
                    self.0.remove(key);
                }
                supported(Reply::Integer(1))
            }
            ("PERSIST", _) => {
                let left = self.0.get_mut(key).and_then(|(_, left)| left.take());
                supported(count(usize::from(left.is_some())))
            }
            ("SETEX", [time, value]) => {
                (Reply::ok(), self.put(key, value, Some(1000 * time.parse::<u64>().expect("a number"))))
            }
            ("PSETEX", [time, value]) => (Reply::ok(), self.put(key, value, Some(time.parse().expect("a number")))),
            ("SETNX", [value]) => {
                if self.0.contains_key(key) {
                    return supported(Reply::Integer(0));
                }
                (Reply::Integer(1), self.put(key, value, None))
            }
            ("SET", [value, options @ ..]) => {
                let exists = self.0.contains_key(key);
                let old = self.0.get(key).map(|(owner, _)| owner.clone());
                let expected = options.iter().position(|option| *option == "IFEQ").map(|at| options[at + 1]);
                let fails = options.contains(&"NX") && exists
                    || options.contains(&"XX") && !exists
                    || expected.is_some() && old.as_deref() != expected;
                let get = options.contains(&"GET");
                if fails {
                    return supported(old.filter(|_| get).map_or(Reply::Nil, Reply::text));
                }
                let time = options.iter().position(|option| matches!(*option, "PX" | "EX"));
                let ttl = time.map(|at| {
                    let number: u64 = options[at + 1].parse().expect("a number");
                    if options[at] == "EX" { number * 1000 } else { number }
                });
                let reply = if get { old.map_or(Reply::Nil, Reply::text) } else { Reply::ok() };
                (reply, self.put(key, value, ttl))
            }
            ("MSETNX", _) => {
                let pairs: Vec<_> = words[1..].chunks(2).map(|pair| (pair[0], pair[1])).collect();
                if pairs.iter().any(|(key, _)| self.0.contains_key(*key)) {
                    return supported(Reply::Integer(0));
                }
                for (key, value) in &pairs {
                    self.put(key, value, None);
                }
                let final_values: Vec<_> = pairs.iter().map(|(key, _)| &self.0[*key].0).collect();
                let same = final_values.windows(2).all(|two| two[0] == two[1]);
                (Reply::Integer(1), if same { UnsupportedBehavior::None } else { UnsupportedBehavior::DifferentValues })
            }
            _ => panic!("the model does not support {words:?}"),
        }
    }
}

/// Applies an effect to `entries`, as the lock service would.
fn apply_effect(effect: &Effect, key_names: &[Bytes], entries: &mut BTreeMap<Bytes, Entry>) {
    match effect {
        Effect::None => {}
        Effect::Recount { .. } | Effect::DeleteLatch { .. } => panic!("a string command had the effect {effect:?}"),
        Effect::Acquire { keys, value, ttl_ms, .. } => {
            for key in keys {
                let entry = Entry::Held(HeldKey {
                    owner: value.clone(),
                    remaining_ms: ttl_ms.unwrap_or(POLICY_TTL_MS),
                    hold_count: None,
                });
                assert_eq!(entries.insert(key_names[*key].clone(), entry), Some(Entry::Absent));
            }
        }
        Effect::Extend { keys, ttl_ms, .. } => {
            assert!(*ttl_ms > 0);
            for key in keys {
                let Some(Entry::Held(held)) = entries.get_mut(&key_names[*key]) else { panic!("{key} is not held") };
                held.remaining_ms = if *ttl_ms == Effect::INFINITE_TTL_MS { POLICY_TTL_MS } else { *ttl_ms };
            }
        }
        Effect::Release { keys, .. } => {
            for key in keys {
                let previous = entries.insert(key_names[*key].clone(), Entry::Absent);
                assert!(matches!(previous, Some(Entry::Held(_))), "{key} is not held");
            }
        }
    }
}

/// Checks the invariants that hold for every evaluation.
fn check_invariants(evaluation: &Evaluation, keys: usize) {
    let (changed, unchecked_keys): (&[usize], &[usize]) = match &evaluation.effect {
        Effect::None | Effect::Recount { .. } | Effect::DeleteLatch { .. } => (&[], &[]),
        Effect::Acquire { keys, .. } => (keys, &[]),
        Effect::Extend { keys, unchecked_keys, .. } | Effect::Release { keys, unchecked_keys } => {
            (keys, unchecked_keys)
        }
    };
    assert!(evaluation.observed_keys.is_sorted() && evaluation.observed_keys.iter().all(|key| *key < keys));
    assert!(changed.iter().all(|key| evaluation.observed_keys.contains(key)), "{evaluation:?}");
    assert!(unchecked_keys.iter().all(|key| changed.contains(key)), "{evaluation:?}");
    assert!(changed.windows(2).all(|two| two[0] < two[1]), "{evaluation:?}");
    assert_eq!(changed.is_empty(), evaluation.effect == Effect::None);
}

fn arb_command() -> impl Strategy<Value = String> {
    let key = || proptest::sample::select(&KEYS[..]);
    let keys = || vec(key(), 1..4).prop_map(|keys| keys.join(" "));
    let value = || proptest::sample::select(&["me", "you"][..]);
    let time = || proptest::sample::select(&["PX 1", "PX 900", "PX 5000", "EX 2", "EX 9"][..]);
    let condition = || proptest::sample::select(SET_OPTIONS);
    prop_oneof![
        2 => key().prop_map(|key| format!("GET {key}")),
        1 => key().prop_map(|key| format!("STRLEN {key}")),
        1 => keys().prop_map(|keys| format!("EXISTS {keys}")),
        2 => keys().prop_map(|keys| format!("DEL {keys}")),
        1 => keys().prop_map(|keys| format!("UNLINK {keys}")),
        2 => (key(), value()).prop_map(|(key, value)| format!("DELEX {key} IFEQ {value}")),
        2 => key().prop_map(|key| format!("PTTL {key}")),
        1 => key().prop_map(|key| format!("TTL {key}")),
        2 => (key(), -1_i64..3000).prop_map(|(key, ms)| format!("PEXPIRE {key} {ms}")),
        1 => (key(), -1_i64..5).prop_map(|(key, s)| format!("EXPIRE {key} {s}")),
        1 => key().prop_map(|key| format!("PERSIST {key}")),
        1 => (key(), 1_u64..5, value()).prop_map(|(key, s, value)| format!("SETEX {key} {s} {value}")),
        1 => (key(), 1_u64..3000, value()).prop_map(|(key, ms, value)| format!("PSETEX {key} {ms} {value}")),
        1 => (key(), value()).prop_map(|(key, value)| format!("SETNX {key} {value}")),
        6 => (key(), value(), time(), condition()).prop_map(|(k, v, time, nx)| format!("SET {k} {v} {time}{nx}")),
        1 => (key(), value(), condition()).prop_map(|(key, value, nx)| format!("SET {key} {value}{nx}")),
        2 => vec((key(), value()), 1..4).prop_map(|pairs| {
            let pairs: Vec<_> = pairs.iter().map(|(key, value)| format!(" {key} {value}")).collect();
            format!("MSETNX{}", pairs.concat())
        }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]
    #[test]
    fn commands_match_redis_model_or_are_rejected_with_reason(steps in vec((arb_command(), 0_u64..1500), 1..40)) {
        let mut model = RedisModel::default();
        let mut entries: BTreeMap<Bytes, Entry> = KEYS.iter().map(|key| (Bytes::from(*key), Entry::Absent)).collect();
        for (line, ms) in steps {
            model.advance_time(ms);
            for entry in entries.values_mut() {
                *entry = match &*entry {
                    Entry::Held(held) if held.remaining_ms >= ms => {
                        Entry::Held(HeldKey { owner: held.owner.clone(), remaining_ms: held.remaining_ms - ms, hold_count: None })
                    }
                    _ => Entry::Absent,
                };
            }
            let words: Vec<_> = line.split(' ').collect();
            let request = Request { argv: words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect() };
            let Ok(Command::Keyspace(command)) = parse(&request) else { panic!("{line} is not understood") };
            let key_entries: Vec<_> = command.keys().iter().map(|key| entries[key].clone()).collect();
            let before = model.clone();
            let (reply, unsupported) = model.execute(&words);
            match command.evaluate(&key_entries) {
                Ok(evaluated) => {
                    prop_assert_eq!(&unsupported, &UnsupportedBehavior::None, "{} was carried out", line);
                    prop_assert_eq!(&evaluated.reply, &reply, "{}", line);
                    check_invariants(&evaluated, key_entries.len());
                    apply_effect(&evaluated.effect, command.keys(), &mut entries);
                    model.0.values_mut().for_each(|(_, left)| *left = left.or(Some(POLICY_TTL_MS)));
                }
                Err(rejection) => {
                    let kind = match unsupported {
                        UnsupportedBehavior::None => "none",
                        UnsupportedBehavior::ChangesOwner => "changes_owner",
                        UnsupportedBehavior::RemovesTtl => "removes_ttl",
                        UnsupportedBehavior::DifferentValues => "different_values",
                    };
                    prop_assert_eq!(rejection.kind, kind, "{}", line);
                    model = before;
                }
            }
            for key in KEYS {
                let expected = model.0.get(key).map_or(Entry::Absent, |(value, left)| {
                    Entry::Held(HeldKey { owner: Bytes::copy_from_slice(value.as_bytes()), remaining_ms: left.unwrap_or_default(), hold_count: None })
                });
                prop_assert_eq!(&entries[key.as_bytes()], &expected, "{} after {}", key, line);
            }
        }
    }
}
