//! The checked-in baselines: the instruction count of each benchmark, and the toolchain that produced the counts.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

const FILE_HEADER: &str = "\
# Instructions per operation of each benchmark of tests/instructions (rules: tests/README.md).
# Written by: cargo instructions --renew. Lower them whenever they can be; raise one only in a commit that says why.
";

/// The contents of `baselines.toml`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Baselines {
    /// Allowed deviation of a count from its baseline, in percent.
    pub tolerance_percent: f64,
    /// The toolchain that produced the baselines.
    pub made_with: Toolchain,
    /// The baseline for each benchmark, by name.
    pub instructions_per_operation: BTreeMap<String, f64>,
}

/// The tools and libraries that affect instruction counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Toolchain {
    /// First line of `rustc -V`. A different compiler changes all counts.
    pub rustc: String,
    /// Target triple. A different target changes all counts.
    pub target: String,
    /// First line of `cc --version`. The C compiler builds the allocator.
    pub cc: String,
    /// First line of `ldd --version`. The C library implements memory copies and comparisons.
    pub libc: String,
    /// Output of `valgrind --version`.
    pub valgrind: String,
}

/// An error from reading or writing the baselines file.
#[derive(Debug, thiserror::Error)]
pub enum BaselinesError {
    /// The file could not be read or written.
    #[error("{}: {error}", path.display())]
    Io {
        /// Path of the baselines file.
        path: PathBuf,
        /// The underlying I/O error.
        error: io::Error,
    },
    /// The file could not be parsed.
    #[error("{}: {error}", path.display())]
    Malformed {
        /// Path of the baselines file.
        path: PathBuf,
        /// The parse error, including its location.
        error: toml::de::Error,
    },
    /// The baselines could not be serialized as TOML.
    #[error("the baselines cannot be written: {0}")]
    Encode(#[from] toml::ser::Error),
}

impl Baselines {
    /// Reads the baselines from `path`.
    ///
    /// # Errors
    ///
    /// Returns an error if the file is missing or malformed.
    pub fn read(path: &Path) -> Result<Self, BaselinesError> {
        let text = fs::read_to_string(path).map_err(|error| BaselinesError::Io { path: path.to_owned(), error })?;
        toml::from_str(&text).map_err(|error| BaselinesError::Malformed { path: path.to_owned(), error })
    }

    /// Writes the baselines to `path`, preceded by a header comment.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), BaselinesError> {
        let text = format!("{FILE_HEADER}{}", toml::to_string(self)?);
        fs::write(path, text).map_err(|error| BaselinesError::Io { path: path.to_owned(), error })
    }
}

impl Toolchain {
    /// Returns whether counts from the two toolchains are comparable, which requires the same Rust compiler and target.
    #[must_use]
    pub fn is_comparable(&self, other: &Self) -> bool {
        self.rustc == other.rustc && self.target == other.target
    }

    /// Returns one line for each component that differs, with its name, baseline version and current version.
    #[must_use]
    pub fn differences(&self, current: &Self) -> Vec<String> {
        let all = [
            ("rustc", &self.rustc, &current.rustc),
            ("target", &self.target, &current.target),
            ("cc", &self.cc, &current.cc),
            ("libc", &self.libc, &current.libc),
            ("valgrind", &self.valgrind, &current.valgrind),
        ];
        let differing = all.into_iter().filter(|(_, baseline, current)| baseline != current);
        differing.map(|(name, baseline, current)| format!("{name}: baselines {baseline:?}, here {current:?}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_toolchain() -> Toolchain {
        let text = |text: &str| text.to_owned();
        Toolchain { rustc: text("rustc 1"), target: text("x"), cc: text("cc 1"), libc: text("l"), valgrind: text("v") }
    }

    #[test]
    fn baselines_round_trip_through_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("baselines.toml");
        let instructions_per_operation = [("encode/command".to_owned(), 812.5), ("apply".to_owned(), 9000.0)].into();
        let baselines = Baselines { tolerance_percent: 3.0, made_with: sample_toolchain(), instructions_per_operation };
        baselines.write(&path).unwrap();
        assert_eq!(Baselines::read(&path).unwrap(), baselines);
        assert!(fs::read_to_string(&path).unwrap().contains("\"encode/command\" = 812.5\n"));
    }

    #[test]
    fn malformed_file_is_rejected_with_its_path() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("baselines.toml");
        assert!(matches!(Baselines::read(&path), Err(BaselinesError::Io { .. })));
        fs::write(&path, "tolerance_percent = 3.0\nunknown = 1\n").unwrap();
        let error = Baselines::read(&path).unwrap_err().to_string();
        assert!(error.contains("baselines.toml") && error.contains("unknown"), "{error}");
    }

    #[test]
    fn different_rustc_is_incomparable_and_different_libc_is_reported() {
        let current = Toolchain { libc: "m".to_owned(), ..sample_toolchain() };
        assert!(sample_toolchain().is_comparable(&current));
        assert_eq!(sample_toolchain().differences(&current), ["libc: baselines \"l\", here \"m\""]);
        assert!(!sample_toolchain().is_comparable(&Toolchain { rustc: "rustc 2".to_owned(), ..sample_toolchain() }));
        assert!(sample_toolchain().differences(&sample_toolchain()).is_empty());
    }

    #[test]
    fn committed_baselines_parse() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("baselines.toml");
        let baselines = Baselines::read(&path).unwrap();
        assert!(baselines.tolerance_percent > 0.0 && !baselines.instructions_per_operation.is_empty());
    }
}
