//! The committed file: what each benchmark took when the baselines were made, and what made the program then.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

const FILE_HEADER: &str = "\
# Instructions per operation of each benchmark of tests/instructions (rules: docs/development.md).
# Written by: cargo instructions --renew. Lower them whenever they can be; raise one only in a commit that says why.
";

/// `baselines.toml`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Baselines {
    /// By so many percent a count may differ from its baseline.
    pub tolerance_percent: f64,
    /// What the counts depend on beside the code.
    pub made_with: Toolchain,
    /// By name of the benchmark.
    pub instructions_per_operation: BTreeMap<String, f64>,
}

/// What makes the machine code that is counted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Toolchain {
    /// First line of `rustc -V`. Of another one all counts differ.
    pub rustc: String,
    /// Target triple. Of another one all counts differ.
    pub target: String,
    /// First line of `cc --version`: the compiler of the allocator.
    pub cc: String,
    /// First line of `ldd --version`: memory is copied and compared by the C library.
    pub libc: String,
    /// What `valgrind --version` prints.
    pub valgrind: String,
}

/// The file of the baselines cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BaselinesError {
    /// Not read or written.
    #[error("{}: {error}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// Why.
        error: io::Error,
    },
    /// Not what it should be.
    #[error("{}: {error}", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// Where and why.
        error: toml::de::Error,
    },
    /// Cannot be written as TOML.
    #[error("the baselines cannot be written: {0}")]
    Encode(#[from] toml::ser::Error),
}

impl Baselines {
    /// Reads the file.
    ///
    /// # Errors
    /// When it is not there or malformed.
    pub fn read(path: &Path) -> Result<Self, BaselinesError> {
        let text = fs::read_to_string(path).map_err(|error| BaselinesError::Io { path: path.to_owned(), error })?;
        toml::from_str(&text).map_err(|error| BaselinesError::Malformed { path: path.to_owned(), error })
    }

    /// Writes the file, with a head that says what it is.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), BaselinesError> {
        let text = format!("{FILE_HEADER}{}", toml::to_string(self)?);
        fs::write(path, text).map_err(|error| BaselinesError::Io { path: path.to_owned(), error })
    }
}

impl Toolchain {
    /// Whether counts of the two can be compared: the same compiler, for the same target.
    #[must_use]
    pub fn is_comparable(&self, other: &Self) -> bool {
        self.rustc == other.rustc && self.target == other.target
    }

    /// What differs, one a line: the name, what the baselines were made with, what there is here.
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

    fn toolchain() -> Toolchain {
        let text = |text: &str| text.to_owned();
        Toolchain { rustc: text("rustc 1"), target: text("x"), cc: text("cc 1"), libc: text("l"), valgrind: text("v") }
    }

    #[test]
    fn baselines_round_trip_through_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("baselines.toml");
        let instructions_per_operation = [("encode/command".to_owned(), 812.5), ("apply".to_owned(), 9000.0)].into();
        let baselines = Baselines { tolerance_percent: 3.0, made_with: toolchain(), instructions_per_operation };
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
        let current = Toolchain { libc: "m".to_owned(), ..toolchain() };
        assert!(toolchain().is_comparable(&current));
        assert_eq!(toolchain().differences(&current), ["libc: baselines \"l\", here \"m\""]);
        assert!(!toolchain().is_comparable(&Toolchain { rustc: "rustc 2".to_owned(), ..toolchain() }));
        assert!(toolchain().differences(&toolchain()).is_empty());
    }

    #[test]
    fn committed_baselines_parse() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("baselines.toml");
        let baselines = Baselines::read(&path).unwrap();
        assert!(baselines.tolerance_percent > 0.0 && !baselines.instructions_per_operation.is_empty());
    }
}
