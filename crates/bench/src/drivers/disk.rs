//! Measures the highest throughput that the disk allows: three writers each append to and sync their own file. The logs
//! of three nodes put the same load on the disk when they serve a single client.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use leasehold_client::clock::Clock;
use leasehold_command_io::exit::Failure;
use tokio::task::JoinSet;

use super::{Job, SystemDescription, merge_stats};
use crate::load::schedule::{Schedule, StopFlag};
use crate::load::stats::{LatencyKind, Stats};

const WRITER_COUNT: usize = 3;
/// Approximate size of an acquire in the log.
const APPEND_BYTES: usize = 140;

pub(crate) struct DiskBaseline {
    dir: PathBuf,
}

impl DiskBaseline {
    pub(crate) fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    pub(crate) fn describe() -> SystemDescription {
        SystemDescription {
            name: "disk",
            version: "fdatasync".to_owned(),
            durability: "3 files, each append synced (fdatasync) before the next",
            operations: "140-byte appends by 3 writers, regardless of the number of clients",
        }
    }

    pub(crate) async fn measure(&self, job: &Job, stop: &StopFlag) -> Result<Stats, Failure> {
        let schedule = Schedule::starting_now(&Clock::system(), job.warm_up, job.duration, stop);
        let mut writers = JoinSet::new();
        for index in 0..WRITER_COUNT {
            let (path, schedule) = (self.dir.join(format!("append-{index}")), schedule.clone());
            // The three writers model one replicated log, so only one of them counts cycles.
            let append = move || append_and_sync(&path, &schedule, index == 0);
            writers.spawn_blocking(move || append().map_err(|error| format!("disk: {error}")));
        }
        merge_stats(writers).await
    }
}

/// Appends and syncs until the schedule ends. A cycle is two appends: one for an acquire and one for its release.
fn append_and_sync(path: &Path, schedule: &Schedule, counts_cycles: bool) -> io::Result<Stats> {
    let mut file = File::create(path)?;
    let mut stats = Stats::default();
    stats.set_window(schedule.window);
    let mut now = schedule.clock.now();
    while !schedule.is_ending(now) {
        for kind in [LatencyKind::Acquire, LatencyKind::Release] {
            let started_at = now;
            file.write_all(&[7; APPEND_BYTES])?;
            file.sync_data()?;
            now = schedule.clock.now();
            stats.record_latency(kind, now.since(started_at), now);
        }
        stats.record_completed(u64::from(counts_cycles), now);
    }
    Ok(stats)
}
