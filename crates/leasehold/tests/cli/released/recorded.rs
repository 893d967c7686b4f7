//! Compares what this build reports with what a release reported about the same data.

use serde_json::Value;

/// Fields that depend on the wall clock, on the nodes, or on entries that were written since.
const CHANGING_FIELDS: [&str; 4] = ["now_unix_ms", "overdue", "success_overdue", "revision"];
/// Fields about waits. The one recorded wait has 28 s left, and may end during the test.
const WAIT_FIELDS: [&str; 3] = ["waiters", "waiter_count", "wait_count"];
/// Durations up to the current log time.
const RUNNING_FIELDS: [&str; 5] = ["left_ms", "held_ms", "open_ms", "ago_ms", "age_ms"];
/// More log time than passes in any test, and far less than the recorded TTLs.
const ELAPSED_MS_MAX: u64 = 3_600_000;

/// Asserts that `actual` has every field of `recorded` with the same value. Later builds may add fields.
pub(super) fn assert_matches(actual: &Value, recorded: &Value, path: &str) {
    match (actual, recorded) {
        (Value::Object(actual), Value::Object(recorded)) => {
            for (key, recorded) in recorded {
                let path = format!("{path}.{key}");
                let actual = actual.get(key).unwrap_or_else(|| panic!("{path} is missing"));
                if RUNNING_FIELDS.contains(&key.as_str()) {
                    let elapsed_ms = actual.as_u64().unwrap().abs_diff(recorded.as_u64().unwrap());
                    assert!(elapsed_ms < ELAPSED_MS_MAX, "{path} is {actual}, but was {recorded}");
                } else if !CHANGING_FIELDS.contains(&key.as_str()) && !WAIT_FIELDS.contains(&key.as_str()) {
                    assert_matches(actual, recorded, &path);
                }
            }
        }
        (Value::Array(actual), Value::Array(recorded)) => {
            assert_eq!(actual.len(), recorded.len(), "the length of {path}: {actual:?}");
            for (index, (actual, recorded)) in actual.iter().zip(recorded).enumerate() {
                assert_matches(actual, recorded, &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(actual, recorded, "{path}"),
    }
}

/// Parses a backup as plain TOML, so that a field that this build's parser loses is still compared.
pub(super) fn parse_backup(text: &str) -> Value {
    toml::from_str(text).unwrap()
}

/// Asserts that a new backup has the same sections as the recorded one.
pub(super) fn assert_same_sections(actual: &Value, recorded: &Value, sections: &[&str]) {
    for section in sections {
        assert_matches(&actual[section], &recorded[section], section);
    }
}
