//! Measures what the disk allows: three files, each appended to and synced by a writer of its own. When one caller
//! waits for a lock, the logs of three nodes do the same to this disk.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use leasehold_cli::exit::Failure;
use leasehold_client::clock::Clock;
use tokio::task::JoinSet;

use super::processes::unavailable;
use super::{About, Job};
use crate::load::record::{Measure, Record};
use crate::load::schedule::{Schedule, Stop};

const WRITERS: usize = 3;
/// About the size of an acquire in the log.
const APPEND_BYTES: usize = 140;

pub(crate) struct Disk {
    folder: PathBuf,
}

impl Disk {
    pub(crate) fn of(folder: &Path) -> Self {
        Self { folder: folder.to_owned() }
    }

    pub(crate) fn about() -> About {
        About {
            name: "disk",
            version: "fdatasync".to_owned(),
            durability: "3 files, each append synced (fdatasync) before the next",
            operations: "140-byte appends by 3 writers, regardless of the number of clients",
        }
    }

    pub(crate) async fn measure(&self, job: &Job, stop: &Stop) -> Result<Record, Failure> {
        let schedule = Schedule::begin(&Clock::system(), job.warm_up, job.length, stop);
        let mut writers = JoinSet::new();
        for number in 0..WRITERS {
            let (path, schedule) = (self.folder.join(format!("append-{number}")), schedule.clone());
            // The three writers stand for one log, so only one of them counts.
            writers.spawn_blocking(move || append(&path, &schedule, number == 0));
        }
        let mut record = Record::default();
        while let Some(writer) = writers.join_next().await {
            let written = writer.map_err(|error| Failure::internal(error.to_string()))?;
            record.merge(&written.map_err(|error| unavailable(&format!("disk: {error}")))?);
        }
        Ok(record)
    }
}

/// Two appends are a cycle: one for an acquire, and one for its release.
fn append(path: &Path, schedule: &Schedule, counts: bool) -> io::Result<Record> {
    let mut file = File::create(path)?;
    let mut record = Record::default();
    record.open(schedule.window);
    let mut now = schedule.clock.now();
    while !schedule.is_ending(now) {
        for measure in [Measure::Acquire, Measure::Release] {
            let begin = now;
            file.write_all(&[7; APPEND_BYTES])?;
            file.sync_data()?;
            now = schedule.clock.now();
            record.took(measure, now.since(begin), now);
        }
        record.worked(u64::from(counts), now);
    }
    Ok(record)
}
