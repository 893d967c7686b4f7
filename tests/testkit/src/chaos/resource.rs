//! Resources that the clients of a run change under its locks (C10), kept by nobody: all processes append to one file
//! what they ask, and what an access came to follows from what stands before it. So no process can stop another one
//! there, and one that is killed leaves nothing half done.
//!
//! Each lock has two: one with the guard of C10, and one that takes everything and shows that updates get lost where
//! the guard is missing.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use crate::checker::Resource;
use crate::workload::{ExternalResources, ResourceVersions};

const FILE_NAME: &str = "resources";

/// Where the accesses of a run are written down.
#[must_use]
pub fn log_path(dir: &Path) -> PathBuf {
    dir.join(FILE_NAME)
}

/// The resources, as one process reaches them.
#[derive(Debug)]
pub struct SharedResources(Mutex<ResourceLog>);

#[derive(Debug)]
struct ResourceLog {
    writer: File,
    reader: File,
    replay: ResourceReplay,
}

impl SharedResources {
    /// Opens the file, or makes it.
    pub fn open(path: &Path) -> io::Result<Self> {
        let writer = File::options().create(true).append(true).open(path)?;
        let reader = File::open(path)?;
        Ok(Self(Mutex::new(ResourceLog { writer, reader, replay: ResourceReplay::default() })))
    }

    fn with_log<T>(&self, f: impl FnOnce(&mut ResourceLog) -> io::Result<T>) -> T {
        // As with the history: one with a hole is worth nothing.
        f(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner)).expect("the resources can be reached")
    }
}

impl ExternalResources for SharedResources {
    fn read(&self, worker: u32, lock: &str, token: u64) -> ResourceVersions {
        self.with_log(|log| {
            log.append_line(&format!("R {lock} {token} {worker}\n"))?;
            // Ours is the last one of this worker.
            log.catch_up()?;
            Ok(log.replay.last_reads.get(&worker).copied().unwrap_or_default())
        })
    }

    fn write(&self, lock: &str, token: u64, read: ResourceVersions) {
        let guarded = read.fenced.map_or("-".to_owned(), |version| version.to_string());
        self.with_log(|log| log.append_line(&format!("W {lock} {token} {guarded} {}\n", read.unfenced)));
    }
}

impl ResourceLog {
    /// In one write, so that nobody's comes in between.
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

/// What became of a lock's resources.
#[derive(Debug, Clone)]
pub struct ResourcePair {
    /// With the guard.
    pub guarded: Resource,
    /// Without it.
    pub unguarded: Resource,
}

/// All accesses so far, done one after another.
#[derive(Debug, Default)]
struct ResourceReplay {
    partial_line: String,
    pairs: BTreeMap<String, ResourcePair>,
    /// What each worker read last.
    last_reads: BTreeMap<u32, ResourceVersions>,
}

impl ResourceReplay {
    fn feed(&mut self, text: &str) {
        self.partial_line.push_str(text);
        let complete_len = self.partial_line.rfind('\n').map_or(0, |end| end + 1);
        let lines: String = self.partial_line.drain(..complete_len).collect();
        for line in lines.lines() {
            // Whatever is no line of ours was never asked.
            let _ = self.apply_line(line);
        }
    }

    fn apply_line(&mut self, line: &str) -> Option<()> {
        let fields: Vec<&str> = line.split(' ').collect();
        let (lock, token) = (*fields.get(1)?, fields.get(2)?.parse().ok()?);
        let new_pair = || ResourcePair { guarded: Resource::fenced(), unguarded: Resource::unfenced() };
        let pair = self.pairs.entry(lock.to_owned()).or_insert_with(new_pair);
        match fields.as_slice() {
            ["R", _, _, worker] => {
                let guarded = pair.guarded.read(token);
                let unfenced = pair.unguarded.read(token).unwrap_or_default();
                self.last_reads.insert(worker.parse().ok()?, ResourceVersions { fenced: guarded, unfenced });
            }
            ["W", _, _, guarded, unfenced] => {
                if let Ok(read) = guarded.parse() {
                    pair.guarded.write(token, read);
                }
                pair.unguarded.write(token, unfenced.parse().ok()?);
            }
            _ => {}
        }
        Some(())
    }
}

/// What became of all of them. None: nobody came to any.
pub fn replay_log(path: &Path) -> io::Result<BTreeMap<String, ResourcePair>> {
    let mut replay = ResourceReplay::default();
    if path.exists() {
        replay.feed(&std::fs::read_to_string(path)?);
    }
    Ok(replay.pairs)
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
        assert_eq!(second, ResourceVersions { fenced: Some(1), unfenced: 1 });
        assert_eq!(other.read(3, "b", 9), ResourceVersions { fenced: Some(0), unfenced: 0 }, "another lock");
        other.write("a", 8, second);
        // The first one was away, and wakes up.
        one.write("a", 7, first);
        assert_eq!(one.read(1, "a", 7), ResourceVersions { fenced: None, unfenced: 3 });
        let pairs = replay_log(&path).unwrap();
        assert_eq!((pairs["a"].guarded.lost_updates(), pairs["a"].guarded.accepted_writes()), (0, 2));
        assert_eq!((pairs["a"].unguarded.lost_updates(), pairs["a"].unguarded.accepted_writes()), (1, 3));
    }

    #[test]
    fn partial_line_is_applied_once_complete() {
        let mut replay = ResourceReplay::default();
        replay.feed("R a 1 5\nW a 1 0");
        assert_eq!(replay.pairs["a"].guarded.accepted_writes(), 0);
        replay.feed(" 0\n");
        assert_eq!(replay.pairs["a"].guarded.accepted_writes(), 1);
    }
}
