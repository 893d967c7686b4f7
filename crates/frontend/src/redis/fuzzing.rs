//! For fuzz targets: keys and values of Redis clients.

use super::names;

/// Reads a key or a value. Each value must come back from its owner, and an owner must stay one.
pub(crate) fn names(bytes: &[u8]) -> bool {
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
            assert!(!problem.chars().any(char::is_control), "{problem:?} goes over the wire");
            false
        }
    }
}
