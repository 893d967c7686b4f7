//! Counts the elections that occur under CPU load without any fault.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::Cluster;
use serde_json::json;

use super::{LOAD_PROFILE, current_term};
use crate::cpu::CpuTicks;
use crate::load::Load;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub struct SpuriousElectionReport {
    elapsed: Duration,
    elections: u64,
    grants: u64,
    failed_calls: u64,
    /// Fraction of time that the cores were busy with any process.
    cpu_utilization: f64,
}

impl SpuriousElectionReport {
    #[must_use]
    pub fn to_text(&self) -> String {
        let Self { elapsed, elections, grants, failed_calls, cpu_utilization } = self;
        let cpu_utilization = 100.0 * cpu_utilization;
        format!(
            "  {elections} elections in {elapsed:.0?} without a fault, cores busy for {cpu_utilization:.0} % of it; {grants} grants, {failed_calls} calls \
             failed\n"
        )
    }

    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        json!({
            "seconds": self.elapsed.as_secs(), "elections": self.elections, "grants": self.grants,
            "failed_attempts": self.failed_calls, "cores_busy": self.cpu_utilization,
        })
    }
}

/// Counts elections for `duration`, while `clients` clients generate load and `burners` threads consume CPU.
pub async fn measure_elections(
    cluster: &Cluster,
    duration: Duration,
    clients: usize,
    burners: usize,
) -> Result<SpuriousElectionReport> {
    let stop = Arc::new(AtomicBool::new(false));
    let burner_threads: Vec<_> = (0..burners).map(|_| spawn_cpu_burner(stop.clone())).collect();
    let load = Load::start(cluster, clients, LOAD_PROFILE).await?;
    let first_term = current_term(cluster).await?;
    let (begin, before) = (Moment::now(), CpuTicks::now()?);
    let mut grants = 0;
    while begin.elapsed() < duration {
        tokio::time::sleep(POLL_INTERVAL).await;
        grants += load.take_grant_times().iter().map(|grants| grants.len().saturating_sub(1) as u64).sum::<u64>();
    }
    let (elapsed, cpu_utilization) = (begin.elapsed(), CpuTicks::now()?.utilization_since(before));
    let elections = current_term(cluster).await? - first_term;
    stop.store(true, Ordering::Relaxed);
    let failed_calls = load.finish().await.failed_calls;
    for thread in burner_threads {
        let _joined = thread.join();
    }
    Ok(SpuriousElectionReport { elapsed, elections, grants, failed_calls, cpu_utilization })
}

fn spawn_cpu_burner(stop: Arc<AtomicBool>) -> std::thread::JoinHandle<()> {
    std::thread::spawn(move || {
        while !stop.load(Ordering::Relaxed) {
            std::hint::spin_loop();
        }
    })
}
