//! Resources that the clients of a run modify while holding locks (C10).
//!
//! There is no server. All processes append their accesses to one file, and the result of an access is determined by
//! the preceding lines. A process therefore cannot block another one, and a killed process leaves no partial update.
//!
//! Each lock has two resources. One checks fencing tokens as C10 requires. The other accepts every write, to show that
//! updates are lost without that check.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use leasehold_testkit::checker::Resource;
use leasehold_testkit::workload::{ExternalResources, ResourceVersions};

const FILE_NAME: &str = "resources";

/// Returns the path of a run's resource access log.
#[must_use]
pub fn log_path(dir: &Path) -> PathBuf {
    dir.join(FILE_NAME)
}

/// One process's handle to the shared resources.
#[derive(Debug)]
pub struct SharedResources(Mutex<ResourceLog>);

#[derive(Debug)]
struct ResourceLog {
    writer: File,
    reader: File,
    replay: ResourceReplay,
}

impl SharedResources {
    /// Opens the access log, creating it if necessary.
    pub fn open(path: &Path) -> io::Result<Self> {
        let writer = File::options().create(true).append(true).open(path)?;
        let reader = File::open(path)?;
        Ok(Self(Mutex::new(ResourceLog { writer, reader, replay: ResourceReplay::default() })))
    }

    fn with_log<T>(&self, f: impl FnOnce(&mut ResourceLog) -> io::Result<T>) -> T {
        // Panic on I/O errors: like the history, an incomplete log is useless.
        f(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner)).expect("the resources are reachable")
    }
}

impl ExternalResources for SharedResources {
    fn read(&self, worker: u32, lock: &str, token: u64) -> ResourceVersions {
        self.with_log(|log| {
            log.append_line(&format!("R {lock} {token} {worker}\n"))?;
            // After catching up, this worker's latest read is the one just appended.
            log.catch_up()?;
            Ok(log.replay.last_reads.get(&worker).copied().unwrap_or_default())
        })
    }

    fn write(&self, lock: &str, token: u64, read: ResourceVersions) {
        let guarded = read.fenced_version.map_or("-".to_owned(), |version| version.to_string());
        self.with_log(|log| log.append_line(&format!("W {lock} {token} {guarded} {}\n", read.unfenced_version)));
    }
}

impl ResourceLog {
    /// Appends the line in a single write, so that it cannot interleave with writes from other processes.
    fn append_line(&mut self, line: &str) -> io::Result<()> {
        self.writer.write_all(line.as_bytes())
    }

    fn catch_up(&mut self) -> io::Result<()> {
        let mut text = String::new();
        self.reader.read_to_string(&mut text)?;
        self.replay.feed(&text);
        Ok(())
    }
}

/// The state of a lock's two resources.
#[derive(Debug, Clone)]
pub struct ResourcePair {
    /// Checks fencing tokens.
    pub fenced: Resource,
    /// Accepts every write.
    pub unfenced: Resource,
}

/// The state obtained by applying all accesses in log order.
#[derive(Debug, Default)]
struct ResourceReplay {
    partial_line: String,
    resources_by_lock: BTreeMap<String, ResourcePair>,
    /// The result of each worker's latest read.
    last_reads: BTreeMap<u32, ResourceVersions>,
}

impl ResourceReplay {
    fn feed(&mut self, text: &str) {
        self.partial_line.push_str(text);
        let complete_len = self.partial_line.rfind('\n').map_or(0, |end| end + 1);
        let lines: String = self.partial_line.drain(..complete_len).collect();
        for line in lines.lines() {
            // Malformed lines are ignored.
            let _ = self.apply_line(line);
        }
    }

    fn apply_line(&mut self, line: &str) -> Option<()> {
        let fields: Vec<&str> = line.split(' ').collect();
        let (lock, token) = (*fields.get(1)?, fields.get(2)?.parse().ok()?);
        let new_pair = || ResourcePair { fenced: Resource::fenced(), unfenced: Resource::unfenced() };
        let pair = self.resources_by_lock.entry(lock.to_owned()).or_insert_with(new_pair);
        match fields.as_slice() {
            ["R", _, _, worker] => {
                let guarded = pair.fenced.read(token);
                let unfenced_version = pair.unfenced.read(token).unwrap_or_default();
                self.last_reads
                    .insert(worker.parse().ok()?, ResourceVersions { fenced_version: guarded, unfenced_version });
            }
            ["W", _, _, guarded, unfenced_version] => {
                if let Ok(read) = guarded.parse() {
                    pair.fenced.write(token, read);
                }
                pair.unfenced.write(token, unfenced_version.parse().ok()?);
            }
            _ => {}
        }
        Some(())
    }
}

/// Returns the final state of all resources, keyed by lock name. The map is empty if no resource was accessed.
pub fn replay_log(path: &Path) -> io::Result<BTreeMap<String, ResourcePair>> {
    let mut replay = ResourceReplay::default();
    if path.exists() {
        replay.feed(&std::fs::read_to_string(path)?);
    }
    Ok(replay.resources_by_lock)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_updates_are_visible_across_handles() {
        let dir = tempfile::tempdir().unwrap();
        let path = log_path(dir.path());
        let (one, other) = (SharedResources::open(&path).unwrap(), SharedResources::open(&path).unwrap());
        let first = one.read(1, "a", 7);
        one.write("a", 7, first);
        let second = other.read(2, "a", 8);
        assert_eq!(second, ResourceVersions { fenced_version: Some(1), unfenced_version: 1 });
        assert_eq!(
            other.read(3, "b", 9),
            ResourceVersions { fenced_version: Some(0), unfenced_version: 0 },
            "another lock"
        );
        other.write("a", 8, second);
        // The first client resumes after a pause and writes with its stale token.
        one.write("a", 7, first);
        assert_eq!(one.read(1, "a", 7), ResourceVersions { fenced_version: None, unfenced_version: 3 });
        let pairs = replay_log(&path).unwrap();
        assert_eq!((pairs["a"].fenced.lost_updates(), pairs["a"].fenced.accepted_writes()), (0, 2));
        assert_eq!((pairs["a"].unfenced.lost_updates(), pairs["a"].unfenced.accepted_writes()), (1, 3));
    }

    #[test]
    fn partial_line_is_applied_once_complete() {
        let mut replay = ResourceReplay::default();
        replay.feed("R a 1 5\nW a 1 0");
        assert_eq!(replay.resources_by_lock["a"].fenced.accepted_writes(), 0);
        replay.feed(" 0\n");
        assert_eq!(replay.resources_by_lock["a"].fenced.accepted_writes(), 1);
    }
}
