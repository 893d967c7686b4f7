//! Checks that the state machine is deterministic (RULES.md, M64), that only the storage module uses sled, and that
//! only the codec module uses bincode.
#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};

fn collect_rust_files(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect_rust_files(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

/// Returns a file's source without comments and test modules.
fn read_non_test_code(path: &Path) -> String {
    let text = std::fs::read_to_string(path).unwrap();
    let text = text.split("#[cfg(test)]\nmod ").next().unwrap_or_default();
    text.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// `(words, directory where they are allowed, reason for the restriction)`
const RESTRICTED_WORDS: &[(&[&str], &str, &str)] = &[
    (&["SystemTime", "Instant", "std::time"], "storage/", "log time is the only time"),
    (&["HashMap", "HashSet", "RandomState"], "storage/", "iteration order must not depend on a hash seed"),
    (&["rand::", "getrandom"], "storage/", "the same entries give the same state"),
    (&["tokio", "tonic", "openraft", "async fn", ".await"], "nowhere", "no async, no network, no consensus"),
    (&["std::thread", "std::env", "std::net", "std::process"], "storage/", "nothing of the process comes in"),
    (&["std::fs", "std::io"], "storage/", "apply does no input or output"),
    (&["sled"], "storage/", "only the storage module knows sled"),
    (&["bincode"], "codec/", "only one module encodes bytes"),
    (&["f32", "f64"], "nowhere", "floating point may differ between platforms"),
    (&["unsafe"], "nowhere", "forbidden in the workspace"),
];

#[test]
fn restricted_words_appear_only_in_allowed_modules() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut files = vec![];
    collect_rust_files(&root, &mut files);
    assert!(files.len() > 20, "{} files", files.len());
    let mut violations = vec![];
    for path in &files {
        let code = read_non_test_code(path);
        let name = path.strip_prefix(&root).unwrap().to_string_lossy().replace('\\', "/");
        for (words, allowed, reason) in RESTRICTED_WORDS.iter().filter(|(_, allowed, _)| !name.starts_with(allowed)) {
            for word in words.iter().filter(|word| contains_word(&code, word)) {
                violations.push(format!("src/{name} has `{word}` (allowed in {allowed}): {reason}"));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

/// Guards against a search that never matches, which would make the test above pass vacuously.
#[test]
fn word_search_finds_known_uses_and_ignores_substrings() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    assert!(contains_word(&read_non_test_code(&root.join("codec/value.rs")), "bincode"));
    let mut storage = vec![];
    collect_rust_files(&root.join("storage"), &mut storage);
    assert!(storage.iter().any(|path| contains_word(&read_non_test_code(path), "sled")));
    assert!(!contains_word("called", "sled") && !contains_word("inf32x", "f32"));
}

fn contains_word(code: &str, word: &str) -> bool {
    let is_identifier_char = |c: char| c.is_alphanumeric() || c == '_';
    code.match_indices(word).any(|(offset, _)| {
        let before =
            code[..offset].chars().next_back().is_some_and(is_identifier_char) && word.starts_with(is_identifier_char);
        let after = code[offset + word.len()..].chars().next().is_some_and(is_identifier_char)
            && word.ends_with(is_identifier_char);
        !before && !after
    })
}
