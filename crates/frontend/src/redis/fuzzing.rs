//! Fuzz target for the conversion of Redis keys and values.

use leasehold_redis_semantics::names;

/// Checks that every value round-trips through its owner encoding and that the owner is valid, then parses the input as
/// a key.
pub(crate) fn fuzz_keys_and_values(bytes: &[u8]) -> bool {
    let owner = names::value_to_owner(bytes);
    assert_eq!(names::owner_to_value(&owner), bytes);
    assert!(!owner.is_empty() && !owner.chars().any(char::is_control));
    if let Ok(text) = std::str::from_utf8(bytes) {
        let value = names::owner_to_value(text);
        assert_eq!(names::owner_to_value(&names::value_to_owner(&value)), value);
    }
    match names::key_to_lock_name(bytes) {
        Ok(name) => {
            assert_eq!(name.as_bytes(), bytes);
            true
        }
        Err(problem) => {
            assert!(!problem.chars().any(char::is_control), "control character in {problem:?}");
            false
        }
    }
}
