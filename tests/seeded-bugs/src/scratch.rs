//! A copy of the sources, with its own target directory, to which seeded bugs are applied.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::Patch;

const CARGO_CONFIG_DIR: &str = ".cargo";
/// The parts of the workspace that are needed to build and test it.
const COPIED_PATHS: [&str; 9] =
    ["Cargo.toml", "Cargo.lock", CARGO_CONFIG_DIR, "clippy.toml", "crates", "deploy", "docs", "proto", "tests"];
/// Directories that are not copied because they contain no sources.
const EXCLUDED_DIRS: [&str; 3] = ["target", "node_modules", ".git"];

/// A package that exists only in the copy and is never built. It depends on the product, so selecting it together with
/// another package gives every dependency the same features as in a workspace build.
pub(super) const FEATURE_UNIFIER_PACKAGE: &str = "whole-product";
const FEATURE_UNIFIER_MANIFEST: &str = r#"
[[bin]]
name = "unused"
path = "unused.rs"
test = false

[dependencies]
leasehold = { path = "../leasehold" }
"#;

/// A copy of the workspace to apply patches to. Cargo detects changes by modification time, so files are written only
/// if their content differs, which minimizes rebuilds.
#[derive(Debug)]
pub struct ScratchWorkspace {
    origin_dir: PathBuf,
    source_dir: PathBuf,
    target_dir: PathBuf,
    patched_files: BTreeSet<PathBuf>,
}

impl ScratchWorkspace {
    /// Copies the workspace at `origin` into `dir`, or updates an existing copy.
    pub fn create_or_sync(dir: &Path, origin: &Path) -> Result<Self> {
        let source_dir = dir.join("sources");
        fs::create_dir_all(&source_dir)?;
        // Cargo reads the config of every ancestor directory and concatenates the flags. A copy nested inside its
        // origin already inherits the config.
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
        Ok(Self { origin_dir: origin.to_owned(), source_dir, target_dir, patched_files: BTreeSet::new() })
    }

    /// Hard-links the compiled third-party crates from the target directory `from`. They dominate the build time and
    /// are identical in both builds. Returns the number of files linked.
    pub fn link_dependencies(&self, from: &Path) -> Result<usize> {
        let (from, to) = (from.join("debug/build"), self.target_dir.join("debug/build"));
        if !from.is_dir() || to.exists() {
            return Ok(0);
        }
        let mut files = 0;
        for entry in fs::read_dir(&from)? {
            let package = entry?.file_name();
            if !package.to_string_lossy().starts_with("leasehold") {
                files += hard_link_tree(&from.join(&package), &to.join(&package))?;
            }
        }
        Ok(files)
    }

    #[must_use]
    pub fn source_dir(&self) -> &Path {
        &self.source_dir
    }

    #[must_use]
    pub fn target_dir(&self) -> &Path {
        &self.target_dir
    }

    /// Reverts the previous patch and applies `patch`.
    pub fn apply_patch(&mut self, patch: &Patch) -> Result<()> {
        let patched_files = patch.apply(&self.origin_dir)?;
        let kept: BTreeSet<PathBuf> = patched_files.iter().map(|(path, _)| path.clone()).collect();
        self.revert_except(&kept)?;
        for (path, text) in patched_files {
            fs::write(self.source_dir.join(&path), text)?;
            self.patched_files.insert(path);
        }
        Ok(())
    }

    /// Reverts the current patch.
    pub fn revert(&mut self) -> Result<()> {
        self.revert_except(&BTreeSet::new())
    }

    fn revert_except(&mut self, kept: &BTreeSet<PathBuf>) -> Result<()> {
        for path in std::mem::take(&mut self.patched_files) {
            if !kept.contains(&path) {
                // Unlike `fs::copy`, this leaves the destination's permissions unchanged. Both update the modification
                // time.
                fs::write(self.source_dir.join(&path), fs::read(self.origin_dir.join(&path))?)?;
            }
        }
        Ok(())
    }
}

impl Drop for ScratchWorkspace {
    /// Reverts the current patch, so that the copy is left with unmodified sources.
    fn drop(&mut self) {
        let _ = self.revert();
    }
}

/// Makes `to` identical to `from`.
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
            // Preserve the executable bit of scripts.
            fs::set_permissions(to, fs::metadata(from)?.permissions())?;
        }
    }
    Ok(())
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
        let dir = tempfile::tempdir().unwrap();
        let (from, target_dir) = (dir.path().join("from"), dir.path().join("to"));
        for package in ["tokio", "leasehold", "leasehold-proto"] {
            let out = from.join("debug/build").join(package).join("0123/out");
            fs::create_dir_all(&out).unwrap();
            fs::write(out.join("artifact"), "").unwrap();
        }
        let (origin_dir, source_dir) = (PathBuf::new(), PathBuf::new());
        let scratch = ScratchWorkspace { origin_dir, source_dir, target_dir, patched_files: BTreeSet::new() };
        assert_eq!(scratch.link_dependencies(&from).unwrap(), 1);
        assert!(scratch.target_dir().join("debug/build/tokio/0123/out/artifact").exists());
    }
}
