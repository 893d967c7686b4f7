//! An in-memory copy of the repository's files.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

/// Directories that hold no hand-written text: generated output, third-party packages, and fuzzer inputs.
const IGNORED_DIRS: [&str; 6] = [".git", ".leasehold-local", "artifacts", "corpus", "node_modules", "target"];

/// File contents, keyed by path from the repository root. Binary files have empty contents.
pub(crate) struct Repository(pub(crate) BTreeMap<String, String>);

/// The checkout that this test was built from.
pub(crate) static CHECKOUT: LazyLock<Repository> = LazyLock::new(|| {
    let mut files = BTreeMap::new();
    read_tree(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), "", &mut files);
    Repository(files)
});

fn read_tree(dir: &Path, prefix: &str, files: &mut BTreeMap<String, String>) {
    for entry in fs::read_dir(dir).into_iter().flatten().filter_map(Result::ok) {
        let name = entry.file_name().to_string_lossy().into_owned();
        if IGNORED_DIRS.contains(&name.as_str()) {
            continue;
        }
        let path = format!("{prefix}{name}");
        if entry.path().is_dir() {
            read_tree(&entry.path(), &format!("{path}/"), files);
        } else {
            files.insert(path, fs::read_to_string(entry.path()).unwrap_or_default());
        }
    }
}

impl Repository {
    pub(crate) fn from_files(files: &[(&str, &str)]) -> Self {
        Self(files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect())
    }

    /// Returns whether a file or directory exists at `path`, relative to the root. The empty path is the root itself.
    pub(crate) fn has_path(&self, path: &str) -> bool {
        let is_under_path =
            |file: &String| file.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        path.is_empty() || self.0.keys().any(is_under_path)
    }

    /// Returns whether the path of any file or directory ends with `path`. Authors often omit an obvious prefix.
    pub(crate) fn has_path_suffix(&self, path: &str) -> bool {
        self.0.keys().any(|file| format!("/{file}/").contains(&format!("/{path}/")))
    }

    pub(crate) fn file_text(&self, path: &str) -> &str {
        self.0.get(path).map_or("", String::as_str)
    }

    pub(crate) fn markdown_pages(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter(|(path, _)| path.ends_with(".md")).map(|(path, text)| (path.as_str(), text.as_str()))
    }
}

#[test]
fn path_lookup_matches_whole_components() {
    let repository = Repository::from_files(&[("crates/cli/src/args.rs", "")]);
    assert!(repository.has_path("crates/cli") && !repository.has_path("crates/cl") && !repository.has_path("cli/src"));
    assert!(
        repository.has_path_suffix("cli/src")
            && repository.has_path_suffix("args.rs")
            && !repository.has_path_suffix("rgs.rs")
    );
}
