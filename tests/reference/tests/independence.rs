//! The model is only useful as an independent implementation of the specification. It may use the state machine's
//! types, but none of its logic.
#![allow(clippy::unwrap_used)]

/// Source patterns that indicate a call into the state machine's logic.
const FORBIDDEN_PATTERNS: &[&str] = &[
    "StateMachine",
    ".is_compatible_with(",
    ".level()",
    "from_rows",
    "storage::",
    "codec::",
    ".covers(",
    ".has_same_subject(",
    ".prefix()",
    ".check_access(",
];

#[test]
fn model_does_not_use_state_machine_logic() {
    let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut lines = 0;
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
            lines += 1;
            for pattern in FORBIDDEN_PATTERNS {
                assert!(!line.contains(pattern), "{} has `{pattern}`: {line}", path.display());
            }
        }
    }
    assert!(lines > 1_000, "only {lines} lines of the model found");
}
