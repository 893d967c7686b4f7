//! A copy of the sources that bugs are planted in, with a target folder of its own.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::Patch;

/// Settings of cargo.
const CARGO_CONFIG_DIR: &str = ".cargo";
/// What a build and its tests need of a workspace. Everything else stays where it is.
const COPIED_PATHS: [&str; 9] =
    ["Cargo.toml", "Cargo.lock", CARGO_CONFIG_DIR, "clippy.toml", "crates", "deploy", "docs", "proto", "tests"];
/// Folders that may lie in there and are no sources.
const EXCLUDED_DIRS: [&str; 3] = ["target", "node_modules", ".git"];

/// A package that only the copy has, and that is never built. It depends on the product, so selecting it beside another
/// package gives every dependency the features that it has in a build of the workspace.
pub(super) const FEATURE_UNIFIER_PACKAGE: &str = "whole-product";
const FEATURE_UNIFIER_MANIFEST: &str = r#"
[[bin]]
name = "unused"
path = "unused.rs"
test = false

[dependencies]
leasehold = { path = "../leasehold" }
"#;

/// Sources to plant bugs in. Cargo looks at the times of files, so a file is written only where it differs: then only
/// what depends on it is built anew.
#[derive(Debug)]
pub struct ScratchWorkspace {
    origin: PathBuf,
    source_dir: PathBuf,
    target_dir: PathBuf,
    /// What was changed since the sources were clean.
    patched_files: BTreeSet<PathBuf>,
}

impl ScratchWorkspace {
    /// Copies the workspace at `origin` into `folder`, or brings an older copy up to date.
    pub fn create_or_sync(dir: &Path, origin: &Path) -> Result<Self> {
        let source_dir = dir.join("sources");
        fs::create_dir_all(&source_dir)?;
        // Cargo reads the settings of every folder above, and adds flags to flags: a copy below its origin has them
        // already.
        let is_nested = source_dir.canonicalize()?.starts_with(origin.canonicalize()?);
        for name in COPIED_PATHS.into_iter().filter(|name| !(is_nested && *name == CARGO_CONFIG_DIR)) {
            let (from, to) = (origin.join(name), source_dir.join(name));
            if from.exists() {
                sync_tree(&from, &to).with_context(|| format!("copying {}", from.display()))?;
            }
        }
        let unifier_dir = source_dir.join("crates").join(FEATURE_UNIFIER_PACKAGE);
        fs::create_dir_all(&unifier_dir)?;
        let manifest = format!(
            "[package]\nname = \"{FEATURE_UNIFIER_PACKAGE}\"\nedition.workspace = true\n{FEATURE_UNIFIER_MANIFEST}"
        );
        fs::write(unifier_dir.join("Cargo.toml"), manifest)?;
        let target_dir = std::path::absolute(dir.join("target"))?;
        Ok(Self { origin: origin.to_owned(), source_dir, target_dir, patched_files: BTreeSet::new() })
    }

    /// Begins with what the target folder `from` has of other people's crates, by hard links: these take most of the
    /// time and are the same in both. Returns how many files there were.
    pub fn link_dependencies(&self, from: &Path) -> Result<usize> {
        let mut files = 0;
        for dir in ["debug/deps", "debug/build", "debug/.fingerprint"] {
            let (from, to) = (from.join(dir), self.target_dir.join(dir));
            if !from.is_dir() || to.exists() {
                continue;
            }
            for entry in fs::read_dir(&from)? {
                let entry = entry?;
                let name = entry.file_name();
                if is_third_party(&name.to_string_lossy(), dir.ends_with("deps")) {
                    files += hard_link_tree(&entry.path(), &to.join(name))?;
                }
            }
        }
        Ok(files)
    }

    /// The sources.
    #[must_use]
    pub fn source_dir(&self) -> &Path {
        &self.source_dir
    }

    /// Where they are built.
    #[must_use]
    pub fn target_dir(&self) -> &Path {
        &self.target_dir
    }

    /// Takes out what was planted before, and plants this.
    pub fn apply_patch(&mut self, patch: &Patch) -> Result<()> {
        let patched_files = patch.apply(&self.origin)?;
        let kept: BTreeSet<PathBuf> = patched_files.iter().map(|(path, _)| path.clone()).collect();
        self.revert_except(&kept)?;
        for (path, text) in patched_files {
            fs::write(self.source_dir.join(&path), text)?;
            self.patched_files.insert(path);
        }
        Ok(())
    }

    /// Takes out what was planted.
    pub fn revert(&mut self) -> Result<()> {
        self.revert_except(&BTreeSet::new())
    }

    fn revert_except(&mut self, kept: &BTreeSet<PathBuf>) -> Result<()> {
        for path in std::mem::take(&mut self.patched_files) {
            if !kept.contains(&path) {
                // Not `fs::copy`, which would keep nothing of the file's age either, but its permissions.
                fs::write(self.source_dir.join(&path), fs::read(self.origin.join(&path))?)?;
            }
        }
        Ok(())
    }
}

impl Drop for ScratchWorkspace {
    /// Whoever looks into the copy later finds the sources as they are.
    fn drop(&mut self) {
        let _ = self.revert();
    }
}

/// Makes `to` the same as `from`.
fn sync_tree(from: &Path, to: &Path) -> Result<()> {
    if from.is_dir() {
        fs::create_dir_all(to)?;
        let mut names = BTreeSet::new();
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            if !EXCLUDED_DIRS.iter().any(|excluded| name == *excluded) {
                sync_tree(&from.join(&name), &to.join(&name))?;
                names.insert(name);
            }
        }
        for entry in fs::read_dir(to)? {
            let entry = entry?;
            if !names.contains(&entry.file_name()) {
                if entry.path().is_dir() { fs::remove_dir_all(entry.path())? } else { fs::remove_file(entry.path())? }
            }
        }
    } else if from.is_file() {
        let content = fs::read(from)?;
        if fs::read(to).ok().as_ref() != Some(&content) {
            fs::write(to, content)?;
            // Scripts stay scripts.
            fs::set_permissions(to, fs::metadata(from)?.permissions())?;
        }
    }
    Ok(())
}

/// Whether something in a target folder was not made from this workspace. Of `deps` only what other crates read:
/// programs of tests are named as one likes.
fn is_third_party(name: &str, in_deps_dir: bool) -> bool {
    let library = [".rlib", ".rmeta", ".so"].iter().any(|suffix| name.ends_with(suffix));
    let ours = name.starts_with("leasehold") || name.starts_with("libleasehold");
    !ours && (!in_deps_dir || library)
}

fn hard_link_tree(from: &Path, to: &Path) -> Result<usize> {
    if from.is_dir() {
        let mut files = 0;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            files += hard_link_tree(&from.join(&name), &to.join(&name))?;
        }
        return Ok(files);
    }
    if let Some(parent) = to.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::hard_link(from, to)?;
    Ok(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sync_mirrors_origin_without_touching_unchanged_files() {
        let dir = tempfile::tempdir().unwrap();
        let (origin, copy) = (dir.path().join("origin"), dir.path().join("copy"));
        fs::create_dir_all(origin.join("crates/a/target")).unwrap();
        fs::write(origin.join("crates/a/one.rs"), "one").unwrap();
        fs::write(origin.join("crates/a/two.rs"), "two").unwrap();
        fs::write(origin.join("crates/a/target/big"), "big").unwrap();
        let sources = ScratchWorkspace::create_or_sync(&copy, &origin).unwrap().source_dir().to_owned();
        let modified_at = |name: &str| fs::metadata(sources.join(name)).unwrap().modified().unwrap();
        let before = modified_at("crates/a/one.rs");
        assert!(!sources.join("crates/a/target").exists());
        fs::write(origin.join("crates/a/two.rs"), "2").unwrap();
        fs::write(sources.join("crates/a/gone.rs"), "gone").unwrap();
        ScratchWorkspace::create_or_sync(&copy, &origin).unwrap();
        assert_eq!(fs::read_to_string(sources.join("crates/a/two.rs")).unwrap(), "2");
        assert!(!sources.join("crates/a/gone.rs").exists());
        assert_eq!(modified_at("crates/a/one.rs"), before);
    }

    #[test]
    fn nested_copy_omits_cargo_config() {
        let dir = tempfile::tempdir().unwrap();
        let origin = dir.path().join("origin");
        fs::create_dir_all(origin.join(".cargo")).unwrap();
        fs::write(origin.join(".cargo/config.toml"), "").unwrap();
        let beside = ScratchWorkspace::create_or_sync(&dir.path().join("beside"), &origin).unwrap();
        assert!(beside.source_dir().join(".cargo/config.toml").exists());
        let below = ScratchWorkspace::create_or_sync(&origin.join("target/below"), &origin).unwrap();
        assert!(!below.source_dir().join(".cargo").exists());
    }

    #[test]
    fn only_third_party_artifacts_are_linked() {
        assert!(is_third_party("libtokio-0123.rlib", true));
        assert!(is_third_party("tokio-0123", false));
        assert!(!is_third_party("libleasehold_proto-0123.rmeta", true));
        assert!(!is_third_party("leasehold-proto-0123", false));
        // A program of tests of ours may be named so.
        assert!(!is_third_party("faults-0123", true));
    }
}
