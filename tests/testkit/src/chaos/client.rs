//! The driver's side of a client process.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;
use tokio::sync::mpsc;

use super::cpu_contention::AdaptiveDeadline;
use super::phase::Phase;
use super::principals;

/// Workers of all incarnations of one client process have numbers below this, beside its own.
const WORKER_IDS_PER_CLIENT: u32 = 100_000;
/// Workers of one incarnation.
const WORKERS_MAX: u32 = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A lock comes into a phase, in this client process.
pub type PhaseEvent = (u32, Phase);

/// What client processes are started with.
#[derive(Debug, Clone)]
pub struct ClientSettings {
    /// Where the nodes are.
    pub endpoints: String,
    /// Workers of each.
    pub workers: u32,
    /// Locks that all compete for.
    pub locks: u32,
    /// What all random choices follow from.
    pub seed: u64,
    /// Where histories go.
    pub dir: PathBuf,
    /// The mode of this program that is such a client.
    pub subcommand_args: Vec<String>,
    /// See [`WorkloadOptions::copies`](crate::workload::WorkloadOptions::copies).
    pub send_duplicates: bool,
    /// Each has a token.
    pub uses_access_tokens: bool,
}

/// What the clients of a run do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum WorkloadKind {
    /// Everything that clients of Leasehold can do.
    #[default]
    Everything,
    /// The same, of a cluster that needs tokens. One client is revoked in the middle, and let in again.
    Tokens,
    /// They compete for locks, the same way with every target; they are judged by what they counted on.
    Compete,
}

impl WorkloadKind {
    /// The mode of this program that is such a client of a target.
    #[must_use]
    pub fn client_subcommand(self, target: &str) -> Vec<String> {
        match self {
            Self::Everything | Self::Tokens => vec![format!("{target}-client")],
            Self::Compete => vec!["compete-client".into(), target.into()],
        }
    }
}

/// One client process, and those that were killed before it.
#[derive(Debug)]
pub struct ClientProcess {
    number: u32,
    command_prefix: Vec<String>,
    settings: ClientSettings,
    child: Option<Child>,
    stdin: Option<ChildStdin>,
    incarnation: u32,
    /// Grants of the present incarnation; those before it.
    grant_count: Arc<AtomicU64>,
    earlier_grant_count: u64,
    phase_events: mpsc::Sender<PhaseEvent>,
}

impl ClientProcess {
    /// One that does not run yet.
    #[must_use]
    pub fn new(
        number: u32,
        command_prefix: Vec<String>,
        settings: ClientSettings,
        phase_events: mpsc::Sender<PhaseEvent>,
    ) -> Self {
        let grant_count = Arc::default();
        Self {
            number,
            command_prefix,
            settings,
            child: None,
            stdin: None,
            incarnation: 0,
            grant_count,
            earlier_grant_count: 0,
            phase_events,
        }
    }

    /// Which client process a worker belongs to.
    #[must_use]
    pub fn number_for_worker(worker: u32) -> u32 {
        worker / WORKER_IDS_PER_CLIENT
    }

    /// Its number, from 1.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.number
    }

    /// Its process id while it runs.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Grants so far, of all incarnations.
    #[must_use]
    pub fn grant_count(&self) -> u64 {
        self.earlier_grant_count + self.grant_count.load(Ordering::Relaxed)
    }

    /// Starts it, with a new file for its history.
    pub fn start(&mut self) -> Result<()> {
        let first_worker = self.number * WORKER_IDS_PER_CLIENT + self.incarnation * WORKERS_MAX;
        let settings = &self.settings;
        let journal = settings.dir.join(format!("client-{}-{}.journal", self.number, self.incarnation));
        self.incarnation += 1;
        self.earlier_grant_count = self.grant_count();
        self.grant_count = Arc::default();
        let mut words = self.command_prefix.clone();
        words.extend(["setpriv", "--pdeathsig", "KILL"].map(str::to_owned));
        words.push(std::env::current_exe()?.display().to_string());
        words.extend(settings.subcommand_args.iter().cloned());
        for (name, value) in [
            ("--endpoints", settings.endpoints.clone()),
            ("--journal", journal.display().to_string()),
            ("--first-worker", first_worker.to_string()),
            ("--workers", settings.workers.min(WORKERS_MAX).to_string()),
            ("--locks", settings.locks.to_string()),
            ("--seed", (settings.seed ^ u64::from(first_worker)).to_string()),
        ] {
            words.extend([name.to_owned(), value]);
        }
        words.extend((!settings.send_duplicates).then(|| "--no-copies".to_owned()));
        if settings.uses_access_tokens {
            words.extend(principals::client_auth_args(&settings.dir, self.number));
        }
        let log = settings.dir.join(format!("client-{}.log", self.number));
        let stderr_log = File::options().create(true).append(true).open(log)?;
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(stderr_log);
        let mut child = command.spawn().with_context(|| format!("{} does not start", words[0]))?;
        self.stdin = child.stdin.take();
        if let Some(stdout) = child.stdout.take() {
            let (number, granted, words) = (self.number, self.grant_count.clone(), self.phase_events.clone());
            let listen = move || read_client_output(number, BufReader::new(stdout), &granted, &words);
            std::thread::Builder::new().name(format!("client-{number}")).spawn(listen)?;
        }
        self.child = Some(child);
        Ok(())
    }

    /// Asks for a word at the next moment when one of its locks comes into that phase.
    pub fn watch_phase(&mut self, phase: Phase) {
        self.send_line(&format!("aim {phase}"));
    }

    /// A process that was just killed cannot be told anything.
    fn send_line(&mut self, line: &str) {
        if let Some(stdin) = &mut self.stdin {
            let _ = writeln!(stdin, "{line}").and_then(|()| stdin.flush());
        }
    }

    /// A signal, if it runs.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        if let Some(child) = &self.child {
            let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw).context("a child has a pid")?;
            kill_process(pid, signal)?;
        }
        Ok(())
    }

    /// kill -9, and waits for the process to be gone.
    pub fn kill(&mut self) -> Result<()> {
        self.stdin = None;
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// How it ended, if it did: it never should by itself.
    pub fn try_wait(&mut self) -> Result<Option<std::process::ExitStatus>> {
        let Some(child) = &mut self.child else { return Ok(None) };
        Ok(child.try_wait()?)
    }

    /// Tells it to end in an orderly way.
    pub fn request_stop(&mut self) {
        self.send_line("stop");
        self.stdin = None;
    }

    /// Waits for that. A process that takes too long is killed: then the rest of its calls is unknown.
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
        // Nothing can be done about a process that cannot be killed.
        let _ = self.kill();
    }
}

/// Until the process ends.
fn read_client_output(
    number: u32,
    reader: impl BufRead,
    grant_count: &AtomicU64,
    phase_events: &mpsc::Sender<PhaseEvent>,
) {
    for line in reader.lines().map_while(Result::ok) {
        match line.split_once(' ') {
            Some(("granted", count)) => grant_count.store(count.parse().unwrap_or(0), Ordering::Relaxed),
            // Nobody waits for more than a few.
            Some(("phase", name)) => drop(Phase::from_name(name).map(|phase| phase_events.try_send((number, phase)))),
            _ => {}
        }
    }
}
