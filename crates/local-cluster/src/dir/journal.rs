//! The record of what was done to a cluster, from whichever process.

use std::fs::File;
use std::io::Write as _;
use std::time::SystemTime;

use leasehold_command_io::exit::Failure;
use serde::{Deserialize, Serialize};

use super::ClusterDir;
use crate::files::{self, file_failure};

/// A verb that has taken effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalEntry {
    /// When it was known to be in effect.
    pub at: SystemTime,
    pub verb: String,
    pub nodes: Vec<u64>,
    /// The verb and its arguments, with the leader's number in place of `leader`.
    pub text: String,
}

impl ClusterDir {
    /// Returns the entries, oldest first.
    pub fn journal(&self) -> Result<Vec<JournalEntry>, Failure> {
        let text = files::read(&self.path.join("journal"))?.unwrap_or_default();
        // The last line may still be incomplete.
        Ok(text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect())
    }

    /// The caller must hold the lock.
    #[expect(clippy::disallowed_methods, reason = "the time orders a report, and decides nothing about a lease")]
    pub(super) fn record(&self, text: &str, nodes: &[u64]) -> Result<(), Failure> {
        let verb = text.split(' ').next().unwrap_or_default().to_owned();
        let entry = JournalEntry { at: SystemTime::now(), verb, nodes: nodes.to_vec(), text: text.to_owned() };
        let path = self.path.join("journal");
        let append = || {
            let line = serde_json::to_string(&entry)? + "\n";
            File::options().create(true).append(true).open(&path)?.write_all(line.as_bytes())
        };
        append().map_err(|error| file_failure(&path, &error))
    }
}
