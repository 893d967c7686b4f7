//! A test run: a cluster under a workload, the faults injected into it, and the final invariant check.

use std::fs::{self, File};
use std::io::BufWriter;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use leasehold_testkit::checker::{CheckerInput, Invariant, Recovery, Report, check, check_progress};
use leasehold_testkit::clock::{Moment, random_seed};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions};
use leasehold_testkit::dump::NodeLog;
use leasehold_testkit::history::Recorder;
use leasehold_testkit::workload::{Workload, WorkloadOptions};
use tokio::sync::{Semaphore, SemaphorePermit};

/// Number of new grants that count as progress.
const PROGRESS_GRANTS_MIN: u64 = 15;

/// Number of committed entries that a log needs after its snapshot to exercise every log invariant.
const REPLAYABLE_ENTRIES_MIN: usize = 2;

/// Limits the number of concurrent clusters so that two cores can keep up. A cluster is idle most of the time.
const CLUSTERS_MAX: u32 = 3;
static CLUSTER_PERMITS: Semaphore = Semaphore::const_new(CLUSTERS_MAX as usize);

/// Waits until this test binary may start another cluster.
///
/// # Panics
///
/// Never panics, because the semaphore is never closed.
pub async fn acquire_cluster_permit() -> SemaphorePermit<'static> {
    CLUSTER_PERMITS.acquire().await.expect("the semaphore is never closed")
}

/// Waits until no other cluster of this test binary is running. For a test that needs both cores.
///
/// # Panics
///
/// Never panics, because the semaphore is never closed.
pub async fn acquire_all_cluster_permits() -> SemaphorePermit<'static> {
    CLUSTER_PERMITS.acquire_many(CLUSTERS_MAX).await.expect("the semaphore is never closed")
}

/// Returns the seed from `LEASEHOLD_SEED`, or a random one, and prints the command that reproduces the run.
///
/// # Panics
///
/// Panics if `LEASEHOLD_SEED` is not a number.
pub fn test_seed(test: &str) -> u64 {
    let configured = std::env::var("LEASEHOLD_SEED").ok().map(|text| text.parse().expect("LEASEHOLD_SEED is a number"));
    let seed = configured.unwrap_or_else(random_seed);
    eprintln!("repeat with: LEASEHOLD_SEED={seed} cargo test --workspace {test}");
    seed
}

/// A cluster under a workload.
pub struct TestRun {
    /// The cluster under test.
    pub cluster: Cluster,
    /// The clients that generate load.
    pub workload: Workload,
    recorder: Recorder,
    name: String,
    seed: u64,
    _permit: Option<SemaphorePermit<'static>>,
}

impl TestRun {
    /// Starts the cluster and the workload, and waits until locks are being granted.
    pub async fn start(program: &str, test: &str) -> Result<Self> {
        Self::start_with(program, test, ClusterOptions::default()).await
    }

    /// Like `start`, but with custom cluster options.
    pub async fn start_with(program: &str, test: &str, options: ClusterOptions) -> Result<Self> {
        Self::start_with_workload(program, test, options, |_| {}).await
    }

    /// Like `start_with`, but lets `customize` modify the options of the workload.
    pub async fn start_with_workload(
        program: &str,
        test: &str,
        options: ClusterOptions,
        customize: impl FnOnce(&mut WorkloadOptions),
    ) -> Result<Self> {
        let permit = acquire_cluster_permit().await;
        Self::start_inner(program, test, options, customize, Some(permit)).await
    }

    /// Like `start_with`, but does not acquire a cluster permit, and keeps clients connected to every node. The caller
    /// must limit the number of concurrent runs.
    pub async fn start_without_permit(program: &str, test: &str, options: ClusterOptions) -> Result<Self> {
        let pin_clients = |workload: &mut WorkloadOptions| workload.pinned_client_per_endpoint = true;
        Self::start_inner(program, test, options, pin_clients, None).await
    }

    async fn start_inner(
        program: &str,
        test: &str,
        options: ClusterOptions,
        customize: impl FnOnce(&mut WorkloadOptions),
        permit: Option<SemaphorePermit<'static>>,
    ) -> Result<Self> {
        let seed = test_seed(test);
        let mut cluster = Cluster::start(options).await?;
        cluster.enable_archive();
        let recorder = Recorder::new();
        let mut clients = WorkloadOptions::new(seed);
        customize(&mut clients);
        let workload = Workload::start(&cluster.endpoints(), &clients, &recorder).await?;
        let run = Self { cluster, workload, recorder, name: format!("{program}-{test}"), seed, _permit: permit };
        run.wait_for_progress().await?;
        Ok(run)
    }

    /// Waits for new grants (C13).
    pub async fn wait_for_progress(&self) -> Result<()> {
        self.workload.wait_for_grants(PROGRESS_GRANTS_MIN).await
    }

    /// Returns the seed for the run's random choices.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Records the start of a fault for the checker and returns its id.
    pub fn begin_fault(&self, description: &str, node: Option<u64>) -> usize {
        self.recorder.begin_fault(description, node)
    }

    /// Records that the cluster has recovered from `fault`.
    pub fn end_fault(&self, fault: usize) {
        self.recorder.end_fault(fault);
    }

    /// Ends the run and checks it. All faults must have ended.
    ///
    /// The cluster must make progress, all nodes must converge, and every invariant must hold on the history and the
    /// logs. Each of `required_invariants` must have been exercised at least once.
    pub async fn finish(mut self, required_invariants: &[Invariant]) -> Result<()> {
        let (mut checker_input, recovery) = self.collect_checker_input().await?;
        if !checker_input.node_logs.iter().any(NodeLog::is_complete) {
            let archived = self.cluster.dump_archived_log(&checker_input.node_logs).await?;
            ensure!(archived.is_complete(), "the archived log does not begin with the first entry");
            checker_input.node_logs.push(archived);
        }
        let mut report = check(&checker_input);
        check_progress(&recovery, &mut report);
        eprintln!("{report}");
        let are_covered = required_invariants.iter().all(|invariant| report.checked_count(*invariant) > 0);
        if report.is_clean() && are_covered {
            return Ok(());
        }
        let artifacts_dir = save_artifacts(&self.name, self.seed, &checker_input, &self.cluster, &report)?;
        ensure!(report.is_clean(), "the artifacts are in {}:\n{report}", artifacts_dir.display());
        ensure!(are_covered, "some of {required_invariants:?} had nothing to show:\n{report}");
        Ok(())
    }

    /// Ends the run and returns the checker's report, even if it has violations. For tests that expect violations.
    pub async fn checker_report(&mut self) -> Result<Report> {
        Ok(check(&self.collect_checker_input().await?.0))
    }

    async fn collect_checker_input(&mut self) -> Result<(CheckerInput, Recovery)> {
        let (healed_at, granted) = (Moment::now(), self.workload.grant_count());
        // The checker decides whether there was enough progress.
        if let Err(error) = self.wait_for_progress().await {
            eprintln!("{}: after the faults: {error:#}", self.name);
        }
        let new_grants = self.workload.grant_count() - granted;
        let history = self.workload.finish().await;
        let counts = history.counts_by_kind();
        eprintln!("{}: {} records: {counts:?}", self.name, history.records.len());
        self.cluster.wait_until_all_applied().await?;
        let recovery = self.cluster.wait_for_final_state(healed_at, 2 * CLUSTER_TIMEOUT, new_grants).await;
        let mut node_logs = self.cluster.stop_and_dump_logs()?;
        // All nodes take a snapshot at the same entry. If that was the last entry, no log has anything to replay.
        // Restart the nodes in that case, because each election appends an entry.
        while node_logs.iter().all(|log| log.committed_entries().count() < REPLAYABLE_ENTRIES_MIN) {
            for id in self.cluster.ids() {
                let node = self.cluster.node_mut(id);
                node.clear_startup_failpoints();
                node.start()?;
            }
            self.cluster.wait_until_all_applied().await?;
            node_logs = self.cluster.stop_and_dump_logs()?;
        }
        Ok((CheckerInput { history, node_logs, ..CheckerInput::default() }, recovery))
    }
}

/// Saves the history, the report and the cluster's top-level files from a failed run. Returns their directory.
fn save_artifacts(
    name: &str,
    seed: u64,
    checker_input: &CheckerInput,
    cluster: &Cluster,
    report: &Report,
) -> Result<PathBuf> {
    let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../target/artifacts").join(format!("{name}-{seed}"));
    fs::create_dir_all(&dir)?;
    checker_input.history.write(BufWriter::new(File::create(dir.join("history.jsonl"))?))?;
    fs::write(dir.join("report.txt"), report.to_string())?;
    for file in fs::read_dir(cluster.dir())? {
        let file = file?;
        if file.file_type()?.is_file() {
            fs::copy(file.path(), dir.join(file.file_name()))?;
        }
    }
    Ok(dir)
}
