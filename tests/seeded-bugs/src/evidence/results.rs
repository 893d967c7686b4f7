//! Stores the result of each slice (part of a long-running test) in a file. Results remain valid until the sources
//! change.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SliceOutcome {
    pub passed: bool,
    /// Duration, including build time.
    pub seconds: f64,
}

/// The outcomes of all slices that were run on the same sources.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SliceResults {
    /// See [`source_fingerprint`].
    pub fingerprint: String,
    /// Keyed by slice name.
    pub outcomes: BTreeMap<String, SliceOutcome>,
    #[serde(skip)]
    path: PathBuf,
}

impl SliceResults {
    /// Reads the results for the given sources from `path`. Results for other sources are ignored, and the next
    /// [`SliceResults::record`] overwrites them.
    pub fn read(path: &Path, sources: &str) -> Result<Self> {
        let stored = match fs::read(path) {
            Ok(text) => serde_json::from_slice::<Self>(&text)
                .with_context(|| format!("{} is corrupt: remove it to start again", path.display()))?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Self::default(),
            Err(error) => return Err(error).with_context(|| path.display().to_string()),
        };
        let outcomes = if stored.fingerprint == sources { stored.outcomes } else { BTreeMap::new() };
        Ok(Self { fingerprint: sources.to_owned(), outcomes, path: path.to_owned() })
    }

    /// Records an outcome and saves the file.
    pub fn record(&mut self, slice: &str, outcome: SliceOutcome) -> Result<()> {
        self.outcomes.insert(slice.to_owned(), outcome);
        let temporary = self.path.with_extension("new");
        fs::write(&temporary, serde_json::to_vec_pretty(self)?)?;
        fs::rename(&temporary, &self.path)?;
        Ok(())
    }

    #[must_use]
    pub fn has_passed(&self, slice: &str) -> bool {
        self.outcomes.get(slice).is_some_and(|outcome| outcome.passed)
    }
}

/// Identifies the sources in `workspace` by their commit and a checksum of any uncommitted changes.
pub fn source_fingerprint(workspace: &Path) -> Result<String> {
    let git = |args: &[&str]| -> Result<Vec<u8>> {
        let output = Command::new("git").args(args).current_dir(workspace).output().context("cannot start git")?;
        ensure!(output.status.success(), "git {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    };
    let commit = String::from_utf8(git(&["rev-parse", "HEAD"])?)?.trim().to_owned();
    let changes = git(&["diff", "HEAD"])?;
    if changes.is_empty() { Ok(commit) } else { Ok(format!("{commit}+{:08x}", crc32fast::hash(&changes))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_persist_until_sources_change() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("results.json");
        let mut results = SliceResults::read(&path, "a").unwrap();
        results.record("one", SliceOutcome { passed: true, seconds: 1.5 }).unwrap();
        results.record("two", SliceOutcome { passed: false, seconds: 2.0 }).unwrap();
        let reloaded = SliceResults::read(&path, "a").unwrap();
        assert!(reloaded.has_passed("one") && !reloaded.has_passed("two") && !reloaded.has_passed("three"));
        assert!(!SliceResults::read(&path, "b").unwrap().has_passed("one"));
        fs::write(&path, "{").unwrap();
        let error = SliceResults::read(&path, "a").unwrap_err();
        assert!(format!("{error:#}").contains("remove it"), "{error:#}");
    }
}
