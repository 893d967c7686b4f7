//! The client process of a nemesis run. Its workers record their calls in a journal and report lock phases to the driver.
//!
//! The driver controls the process with a line-based protocol. After the driver sends `aim PHASE`, the client prints
//! `phase PHASE` the next time a lock enters that phase. `stop` or the end of input triggers a graceful shutdown. The
//! client also periodically prints its grant count as `granted N`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use leasehold_client::{CancellationToken, Client, ClientOptions};
use leasehold_testkit::history::Journal;
use leasehold_testkit::phase::Phase;
use leasehold_testkit::workload::{
    WorkloadOptions, is_raw_grpc_client, run_hold_callers, run_raw_grpc_client, run_worker, spread_over_nodes,
};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::observer::{JournalObserver, PhaseTracker, send_to_driver};
use super::resource::{self, SharedResources};

/// Interval between reports of the grant count.
const PROGRESS_REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait for outstanding requests during shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Command-line arguments of a client process.
#[derive(Debug, Clone, clap::Args)]
pub struct ClientArgs {
    /// Node addresses: HOST:PORT,…
    #[arg(long, value_delimiter = ',')]
    pub endpoints: Vec<String>,
    /// The HTTP addresses of the same nodes
    #[arg(long, value_delimiter = ',', required = true)]
    pub http_endpoints: Vec<String>,
    /// File to record the history in; must not exist
    #[arg(long)]
    pub journal: PathBuf,
    /// Id of the first worker
    #[arg(long)]
    pub first_worker: u32,
    /// Number of workers
    #[arg(long)]
    pub workers: u32,
    /// Number of contended locks
    #[arg(long)]
    pub locks: u32,
    /// Seed for all random choices
    #[arg(long)]
    pub seed: u64,
    /// CA certificate of the encrypted cluster
    #[arg(long, requires = "token")]
    pub authority: Option<PathBuf>,
    /// File containing the client's access token
    #[arg(long, requires = "authority")]
    pub token: Option<PathBuf>,
}

/// Exercises all Leasehold client operations until the driver requests a stop.
pub async fn run_full_workload(args: ClientArgs) -> Result<()> {
    let dir = args.journal.parent().unwrap_or(Path::new("."));
    let resources = SharedResources::open(&resource::log_path(dir))?;
    let options = WorkloadOptions {
        client_count: args.workers,
        lock_count: args.locks,
        http_endpoints: args.http_endpoints,
        external_resources: Some(Arc::new(resources)),
        ..WorkloadOptions::new(args.seed)
    };
    let mut base_options = ClientOptions::new(args.endpoints.iter().cloned());
    if let Some((authority, token)) = args.authority.as_ref().zip(args.token.as_ref()) {
        base_options = base_options.with_authority_file(authority)?.with_token_file(token)?;
    }
    let journal = Journal::create(&args.journal)?;
    let (stop, tracker) = (CancellationToken::new(), Arc::new(PhaseTracker::default()));
    let mut workers = JoinSet::new();
    for number in args.first_worker..args.first_worker + args.workers {
        let (journal, stop) = (journal.clone(), stop.clone());
        let mut client_options = spread_over_nodes(base_options.clone(), number);
        client_options.owner = format!("worker-{number}");
        client_options.session_ttl = options.session_ttl;
        client_options.observer = Some(Arc::new(JournalObserver::new(number, journal.clone(), tracker.clone())));
        let (options, is_raw_grpc) = (options.clone(), is_raw_grpc_client(number - args.first_worker));
        workers.spawn(async move {
            if is_raw_grpc {
                return run_raw_grpc_client(number, &client_options, &options, Arc::new(journal), stop).await;
            }
            let Some(client) = connect_with_retry(&stop, &client_options).await else { return };
            run_worker(number, client.clone(), &options, Arc::new(journal), stop).await;
            client.settle(DRAIN_TIMEOUT).await;
            client.close();
        });
    }
    let (number, sink, stop_callers) = (args.first_worker + args.workers, Arc::new(journal), stop.clone());
    workers.spawn(async move { run_hold_callers(number, &base_options, &options, sink, stop_callers).await });
    tokio::select! {
        () = handle_commands(&tracker) => {}
        () = report_progress(&tracker) => {}
    }
    stop.cancel();
    // A worker that has panicked fails the process.
    workers.join_all().await;
    send_to_driver("done");
    Ok(())
}

/// Returns `None` if `stop` is cancelled first.
async fn connect_with_retry(stop: &CancellationToken, options: &ClientOptions) -> Option<Client> {
    while !stop.is_cancelled() {
        match Client::connect(options.clone()).await {
            Ok(client) => return Some(client),
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
    None
}

async fn handle_commands(tracker: &PhaseTracker) {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        if line == "stop" {
            return;
        }
        if let Some(phase) = line.strip_prefix("aim ").and_then(Phase::from_name) {
            tracker.watch_phase(phase);
        }
    }
}

async fn report_progress(tracker: &PhaseTracker) {
    loop {
        send_to_driver(&format!("granted {}", tracker.grant_count()));
        sleep(PROGRESS_REPORT_INTERVAL).await;
    }
}
