//! The driver's handle to a client process.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_testkit::cluster::send_signal;
use leasehold_testkit::phase::Phase;
use rustix::process::Signal;
use serde::Serialize;
use tokio::sync::mpsc::Sender;

use super::cpu_contention::AdaptiveDeadline;
use super::net::Host;
use super::principals;

/// Size of the worker id range reserved for each client. Each restart of its process uses new ids from the range.
const WORKER_IDS_PER_CLIENT: u32 = 100_000;
/// Maximum number of workers in a client process. The callers of holds and `MutexService` count as one.
const WORKERS_MAX: u32 = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A client process's number and the phase that one of its locks just entered.
pub type PhaseEvent = (u32, Phase);

/// Settings shared by all client processes.
#[derive(Debug, Clone)]
pub struct ClientSettings {
    /// Comma-separated client addresses of the nodes.
    pub endpoints: String,
    /// Their HTTP addresses.
    pub http_endpoints: String,
    /// Number of workers per client process.
    pub workers: u32,
    /// Number of contended locks.
    pub locks: u32,
    /// Seed for all random choices.
    pub seed: u64,
    /// Directory for the history journals.
    pub dir: PathBuf,
    pub uses_access_tokens: bool,
}

/// The workload that the clients of a run execute.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum WorkloadKind {
    /// Exercises all Leasehold client operations.
    #[default]
    Everything,
    /// Exercises all operations with access tokens required. One client loses access mid-run and then regains it.
    Tokens,
}

/// A client process. Each restart begins a new incarnation.
#[derive(Debug)]
pub struct ClientProcess {
    number: u32,
    settings: ClientSettings,
    child: Option<Child>,
    stdin: Option<ChildStdin>,
    incarnation: u32,
    /// Number of grants since the process last started.
    grant_count: Arc<AtomicU64>,
    grants_before_restart: u64,
    phase_events: Sender<PhaseEvent>,
}

impl ClientProcess {
    /// Creates the handle without starting the process.
    #[must_use]
    pub fn new(number: u32, settings: ClientSettings, events: Sender<PhaseEvent>) -> Self {
        Self {
            number,
            settings,
            child: None,
            stdin: None,
            incarnation: 0,
            grant_count: Arc::default(),
            grants_before_restart: 0,
            phase_events: events,
        }
    }

    /// Returns the number of the client process that owns `worker`.
    #[must_use]
    pub fn number_for_worker(worker: u32) -> u32 {
        worker / WORKER_IDS_PER_CLIENT
    }

    /// Returns the client number, starting at 1.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.number
    }

    /// Returns the process id, or `None` if the process is not running.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the total number of grants, including those before restarts.
    #[must_use]
    pub fn grant_count(&self) -> u64 {
        self.grants_before_restart + self.grant_count.load(Ordering::Relaxed)
    }

    /// Starts or restarts the process, with a new history journal.
    pub fn start(&mut self) -> Result<()> {
        let first_worker = self.number * WORKER_IDS_PER_CLIENT + self.incarnation * WORKERS_MAX;
        let settings = &self.settings;
        let journal = settings.dir.join(format!("client-{}-{}.journal", self.number, self.incarnation));
        self.incarnation += 1;
        self.grants_before_restart = self.grant_count();
        self.grant_count = Arc::default();
        let mut argv = Host::Client(self.number).command_prefix();
        argv.push(std::env::current_exe()?.display().to_string());
        argv.push("client".to_owned());
        for (name, value) in [
            ("--endpoints", settings.endpoints.clone()),
            ("--http-endpoints", settings.http_endpoints.clone()),
            ("--journal", journal.display().to_string()),
            ("--first-worker", first_worker.to_string()),
            ("--workers", settings.workers.min(WORKERS_MAX - 1).to_string()),
            ("--locks", settings.locks.to_string()),
            ("--seed", (settings.seed ^ u64::from(first_worker)).to_string()),
        ] {
            argv.extend([name.to_owned(), value]);
        }
        if settings.uses_access_tokens {
            argv.extend(principals::client_auth_args(&settings.dir, self.number));
        }
        let log = settings.dir.join(format!("client-{}.log", self.number));
        let stderr_log = File::options().create(true).append(true).open(log)?;
        let mut command = Command::new(&argv[0]);
        command.args(&argv[1..]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(stderr_log);
        let mut child = command.spawn().with_context(|| format!("cannot start {}", argv[0]))?;
        self.stdin = child.stdin.take();
        if let Some(stdout) = child.stdout.take() {
            let (number, granted, argv) = (self.number, self.grant_count.clone(), self.phase_events.clone());
            let listen = move || read_client_output(number, BufReader::new(stdout), &granted, &argv);
            std::thread::Builder::new().name(format!("client-{number}")).spawn(listen)?;
        }
        self.child = Some(child);
        Ok(())
    }

    /// Requests an event the next time one of the client's locks enters `phase`.
    pub fn watch_phase(&mut self, phase: Phase) {
        self.send_line(&format!("aim {phase}"));
    }

    /// Writes a line to the client's stdin. Errors are ignored because the process may just have been killed.
    fn send_line(&mut self, line: &str) {
        if let Some(stdin) = &mut self.stdin {
            let _ = writeln!(stdin, "{line}").and_then(|()| stdin.flush());
        }
    }

    /// Sends a signal to the process if it is running.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        self.child.as_ref().map_or(Ok(()), |child| send_signal(child, signal))
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) -> Result<()> {
        self.stdin = None;
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// Returns the exit status if the process has exited. A client should never exit on its own.
    pub fn try_wait(&mut self) -> Result<Option<std::process::ExitStatus>> {
        let Some(child) = &mut self.child else { return Ok(None) };
        Ok(child.try_wait()?)
    }

    /// Requests a graceful shutdown.
    pub fn request_stop(&mut self) {
        self.send_line("stop");
        self.stdin = None;
    }

    /// Waits for the process to exit. If the deadline expires, kills it and returns `false`; the outcomes of its
    /// pending calls are then unknown.
    pub async fn wait_for_exit(&mut self, deadline: &AdaptiveDeadline) -> Result<bool> {
        while self.try_wait()?.is_none() && self.child.is_some() {
            if deadline.has_expired() {
                self.kill()?;
                return Ok(false);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.child = None;
        Ok(true)
    }
}

impl Drop for ClientProcess {
    fn drop(&mut self) {
        // There is no way to recover if the kill fails.
        let _ = self.kill();
    }
}

/// Reads grant counts and phase events from the client until it exits.
fn read_client_output(number: u32, reader: impl BufRead, grant_count: &AtomicU64, events: &Sender<PhaseEvent>) {
    for line in reader.lines().map_while(Result::ok) {
        match line.split_once(' ') {
            Some(("granted", count)) => grant_count.store(count.parse().unwrap_or(0), Ordering::Relaxed),
            // Drop the event if the channel is full: the driver only waits for a few.
            Some(("phase", name)) => drop(Phase::from_name(name).map(|phase| events.try_send((number, phase)))),
            _ => {}
        }
    }
}
