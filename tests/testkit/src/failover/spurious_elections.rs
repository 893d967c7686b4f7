//! Counts elections without a fault, while the machine is busy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use serde_json::json;

use super::TargetCluster;
use super::load::FailoverLoad;
use crate::chaos::locker::Locker;
use crate::clock::Moment;
use crate::cpu::CpuTicks;

/// Between two looks.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What was seen.
#[derive(Debug)]
pub struct SpuriousElectionReport {
    elapsed: Duration,
    elections: u64,
    grants: u64,
    failures: u64,
    /// Share of the cores' time in which they had work, of whomever.
    cpu_utilization: f64,
}

impl SpuriousElectionReport {
    /// For a person.
    #[must_use]
    pub fn to_text(&self) -> String {
        let Self { elapsed, elections, grants, failures, cpu_utilization } = self;
        let cpu_utilization = 100.0 * cpu_utilization;
        format!(
            "  {elections} elections in {elapsed:.0?} without a fault, cores busy for {cpu_utilization:.0} % of it; {grants} grants, {failures} attempts \
             failed\n"
        )
    }

    /// For a program.
    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        json!({
            "seconds": self.elapsed.as_secs(), "elections": self.elections, "grants": self.grants,
            "failed_attempts": self.failures, "cores_busy": self.cpu_utilization,
        })
    }
}

/// Lets so many clients work for so long, beside so many threads that only burn time.
pub async fn measure<L: Locker>(
    cluster: &TargetCluster,
    duration: Duration,
    clients: usize,
    burners: usize,
) -> Result<SpuriousElectionReport> {
    let stop = Arc::new(AtomicBool::new(false));
    let burner_threads: Vec<_> = (0..burners).map(|_| spawn_cpu_burner(stop.clone())).collect();
    let load = FailoverLoad::start::<L>(cluster, clients).await?;
    let first_term = cluster.term().await?;
    let (begin, before) = (Moment::now(), CpuTicks::now()?);
    let mut grants = 0;
    while begin.elapsed() < duration {
        tokio::time::sleep(POLL_INTERVAL).await;
        grants += load.take_grant_times().iter().map(|grants| grants.len().saturating_sub(1) as u64).sum::<u64>();
    }
    let (elapsed, cpu_utilization) = (begin.elapsed(), CpuTicks::now()?.utilization_since(before));
    let elections = cluster.term().await? - first_term;
    let failures = load.failures();
    stop.store(true, Ordering::Relaxed);
    load.finish().await;
    for thread in burner_threads {
        let _joined = thread.join();
    }
    Ok(SpuriousElectionReport { elapsed: elapsed, elections, grants, failures, cpu_utilization: cpu_utilization })
}

fn spawn_cpu_burner(stop: Arc<AtomicBool>) -> std::thread::JoinHandle<()> {
    std::thread::spawn(move || {
        while !stop.load(Ordering::Relaxed) {
            std::hint::spin_loop();
        }
    })
}
