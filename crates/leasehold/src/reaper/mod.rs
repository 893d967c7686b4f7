//! The reaper: a process between `leasehold lock` and its command.
//!
//! It starts the command, and ends it with all its descendants, whatever sessions and process groups they have made.
//! Orphans among them become children of the reaper, because it is a child subreaper. The reaper knows the end of the
//! lease itself, so the command ends in time even if `leasehold lock` is stopped or gets no processor. It also notices
//! the death of `leasehold lock`, by the end of a pipe and a parent-death signal. The reaper ends when no descendant is
//! left.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use leasehold_cli::exit::{Exit, Failure, report};
use leasehold_cli::output::note;
use leasehold_cli::signals::Signals;
use leasehold_client::clock::{Clock, Moment};
use rustix::param::linux_execfn;
use rustix::process::{
    Pid, Signal, WaitStatus, getpid, getppid, kill_process_group, set_child_subreaper, set_parent_process_death_signal,
};
use rustix::stdio::{dup2_stdin, dup2_stdout};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

pub(crate) mod control;
pub(crate) mod descendants;
pub(crate) mod foreground;
mod hand_over;
mod launch;
mod margins;
pub(crate) mod passing;
mod release;

use control::{Order, Outgoing, Report};
use descendants::{Reaped, Rounds};
pub(crate) use launch::{LaunchArgs, run as launch};
pub(crate) use margins::Margins;
use release::release_locks;

/// The binary of this process, even if its file has been replaced.
const OWN_BINARY: &str = "/proc/self/exe";
/// Set by `startup.c`, in this process alone.
const SIGPIPE_VARIABLE: &str = "LEASEHOLD_IGNORES_SIGPIPE";
/// How long processes that the command left behind may run on. The last process of a pipeline may still write its
/// output.
const LEFTOVER_PATIENCE: Duration = Duration::from_millis(200);
/// How long such processes may take to end after TERM.
const LEFTOVER_GRACE: Duration = Duration::from_secs(1);
/// So many processes that a command left behind are named.
const LEFTOVERS_TOLD: usize = 5;
/// The longest time for one timer. Timers stand still while the machine is suspended, leases do not.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// After so many rounds of killing, the processes that are left are named.
const ROUNDS_IN_SILENCE: u32 = 20;

/// Arguments of the hidden verb `reaper`. Only `leasehold lock` uses it.
#[derive(Debug, clap::Args)]
pub(crate) struct ReaperArgs {
    /// Process id of `leasehold lock`
    #[arg(long)]
    parent: i32,
    /// Paths of the control, status and settings pipes, or the name of an abstract socket to receive them from
    #[arg(long, required = true)]
    pipe: Vec<String>,
    /// Initial lease deadline, in nanoseconds (CLOCK_BOOTTIME)
    #[arg(long)]
    until: u64,
    /// Send SIGTERM to all processes this many milliseconds before the lease expires
    #[arg(long)]
    term_ms: u64,
    /// Send SIGKILL to all processes this many milliseconds before the lease expires
    #[arg(long)]
    kill_ms: u64,
    /// Process group of `leasehold lock`, if the command takes over the terminal from it at startup
    #[arg(long)]
    home: Option<i32>,
    /// Start the command with SIGPIPE ignored, because `leasehold lock` was started that way
    #[arg(long)]
    without_sigpipe: bool,
    /// The command
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

impl ReaperArgs {
    /// The command line of `reaper`.
    pub(crate) fn command(
        theirs: &control::Theirs,
        until: Moment,
        margins: Margins,
        home: Option<Pid>,
        command: &[OsString],
    ) -> std::io::Result<tokio::process::Command> {
        let mut reaper = tokio::process::Command::new(own_binary());
        reaper.arg0("leasehold").args(["reaper", "--parent", &std::process::id().to_string()]);
        let pipes = theirs.places()?;
        reaper.args(pipes.iter().flat_map(|place| ["--pipe", place.as_str()]));
        reaper.args(["--until", &control::nanos(until).to_string()]);
        reaper.args(["--term-ms", &margins.term.as_millis().to_string()]);
        reaper.args(["--kill-ms", &margins.kill.as_millis().to_string()]);
        if let Some(home) = home {
            reaper.args(["--home", &home.as_raw_nonzero().to_string()]);
        }
        if std::env::var_os(SIGPIPE_VARIABLE).is_some() {
            reaper.arg("--without-sigpipe");
        }
        // A process group of its own. Signals to the group of `leasehold lock` reach the command only if that passes
        // them on.
        reaper.arg("--").args(command).process_group(0);
        Ok(reaper)
    }
}

fn own_binary() -> PathBuf {
    let link = PathBuf::from(OWN_BINARY);
    // Without `/proc` the kernel still tells what it was asked to run.
    if link.exists() { link } else { OsStr::from_bytes(linux_execfn().to_bytes()).into() }
}

/// Runs the reaper on the main thread. Its children get the parent-death signal when the thread that started them ends.
pub(crate) fn run(args: ReaperArgs) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    report(match runtime {
        Ok(runtime) => runtime.block_on(reap(args)),
        Err(error) => Err(Failure::internal(format!("cannot start the runtime: {error}"))),
    })
}

async fn reap(args: ReaperArgs) -> Result<Exit, Failure> {
    let failed =
        |what: &str, error: std::io::Error| Failure::internal(format!("the reaper cannot set up its {what}: {error}"));
    // `systemctl stop` and similar tools signal the reaper, too. It ignores that, so that the command gets its time to
    // end.
    let _passed_over = (Signals::listen()?, Signals::for_a_command()?);
    // This signal tells of changes of children and of the death of the parent.
    let mut changes = signal(SignalKind::child()).map_err(|error| failed("signals", error))?;
    // Some containers refuse these. Then the pipe of orders tells of that death, and processes that leave the group of
    // the command may outlive it.
    let _refused = (set_parent_process_death_signal(Some(Signal::CHILD)), set_child_subreaper(Some(getpid())));
    let (mut orders, reports, connection) = control::open(&args.pipe).map_err(|error| failed("pipes", error))?;
    let (parent, clock) = (Pid::from_raw(args.parent), Clock::system());
    if getppid() != parent {
        return Err(Failure::internal("`leasehold reaper` is internal: only `leasehold lock` can start it"));
    }
    let started = start(&args);
    // The pipes at both ends of the command are its own: when it closes them, they end.
    release_standard_streams();
    let command = match started {
        Ok(command) => command,
        Err(code) => {
            reports.send(&Report::Exited(code));
            return Ok(Exit::Ok);
        }
    };
    reports.send(&Report::Started(command));
    let margins = Margins { term: Duration::from_millis(args.term_ms), kill: Duration::from_millis(args.kill_ms) };
    let until = control::moment(args.until);
    let mut reaper = Reaper { command, exited: false, until, margins, phase: Phase::Running, clock, reports };
    // A dying parent closes its pipes first. Under load, `getppid` can still name it after all descendants are killed.
    let mut orders_ended = false;
    while reaper.take_in_children() {
        reaper.look_at_the_clock();
        tokio::select! {
            order = orders.next(), if !reaper.is_killing() => match order {
                Some(order) => reaper.obey(order),
                None => {
                    orders_ended = true;
                    reaper.kill();
                }
            },
            _ = changes.recv() => if getppid() != parent { reaper.kill() },
            () = sleep(reaper.nap()) => {}
        }
    }
    if orders_ended || getppid() != parent {
        release_locks(&connection).await;
    }
    Ok(Exit::Ok)
}

/// Starts the command in a process group of its own. If that fails, it prints why and returns the exit code that shells
/// use.
fn start(args: &ReaperArgs) -> Result<Pid, u8> {
    let Some(program) = args.command.first() else { return Err(127) };
    // The reaper waits for it together with all other children.
    let started = LaunchArgs::command(args).process_group(0).spawn();
    started.map(|child| Pid::from_child(&child)).map_err(|error| unrunnable(program, &error))
}

/// Lets go of standard input and output, which this process does not use. Otherwise the other processes of a pipeline
/// would wait for this one when the command has closed them.
pub(crate) fn release_standard_streams() {
    if let Ok(null) = File::options().read(true).write(true).open("/dev/null") {
        let _released = (dup2_stdin(&null), dup2_stdout(&null));
    }
}

/// Prints why a program cannot be run, and returns the exit code that shells use.
fn unrunnable(program: &OsStr, error: &std::io::Error) -> u8 {
    let is_line = program.to_str().is_some_and(|text| text.contains(' ') && !text.contains('/'));
    let advice = if is_line { ". To run a shell command line, use: sh -c 'LINE'" } else { "" };
    note(&format!("leasehold: cannot run {}: {error}{advice}", program.display()));
    if error.kind() == std::io::ErrorKind::NotFound { 127 } else { 126 }
}

struct Reaper {
    /// The command, which is also its process group.
    command: Pid,
    exited: bool,
    until: Moment,
    margins: Margins,
    phase: Phase,
    clock: Clock,
    reports: Outgoing,
}

enum Phase {
    Running,
    /// The command has ended. At this moment the processes that it left behind get TERM.
    Leaving(Moment),
    /// All processes got TERM, and get KILL at this moment.
    Ending(Moment),
    Killing {
        rounds: Rounds,
        count: u32,
    },
}

impl Reaper {
    /// Takes the changes of all children. Returns whether any child is left.
    fn take_in_children(&mut self) -> bool {
        loop {
            match descendants::reap() {
                Reaped::Child(pid, status) if pid == self.command => self.command_changed(status),
                Reaped::Child(..) => {}
                Reaped::Unchanged => return true,
                Reaped::None => return false,
            }
        }
    }

    fn command_changed(&mut self, status: WaitStatus) {
        if let Some(signal) = status.stopping_signal() {
            if let Some(signal) = Signal::from_named_raw(signal) {
                self.reports.send(&Report::Stopped(signal));
            }
            return;
        }
        self.exited = true;
        let signal = status.terminating_signal().and_then(Signal::from_named_raw);
        self.reports.send(&signal.map_or_else(|| Report::Exited(exit_code(status)), Report::Killed));
        if matches!(self.phase, Phase::Running) {
            self.phase = Phase::Leaving(self.clock.now().after(LEFTOVER_PATIENCE));
        }
    }

    fn obey(&mut self, order: Order) {
        match order {
            Order::Until(until) => self.until = until,
            // Until its end has been taken, no other process can have its number.
            Order::Signal(signal) if !self.exited => {
                // This fails if the group has ended, and then has no effect.
                let _ = kill_process_group(self.command, signal);
            }
            Order::Signal(_) => {}
            Order::End(grace) => self.end(grace),
        }
    }

    /// Sends TERM now, and KILL after `grace`, unless that has begun.
    fn end(&mut self, grace: Duration) {
        if matches!(self.phase, Phase::Running | Phase::Leaving(_)) {
            self.phase = Phase::Ending(self.clock.now().after(grace));
            descendants::ask_to_end();
        }
    }

    fn kill(&mut self) {
        if !self.is_killing() {
            self.phase = Phase::Killing { rounds: Rounds::new(), count: 0 };
        }
    }

    fn is_killing(&self) -> bool {
        matches!(self.phase, Phase::Killing { .. })
    }

    fn look_at_the_clock(&mut self) {
        let now = self.clock.now();
        let left = self.until.since(now);
        match &self.phase {
            Phase::Running | Phase::Leaving(_) if left <= self.margins.term => {
                self.reports.send(&Report::Expiring);
                self.end(self.margins.term);
            }
            Phase::Leaving(at) if now >= *at => {
                tell_of_leftovers();
                self.end(LEFTOVER_GRACE);
            }
            Phase::Ending(at) if now >= *at => self.kill(),
            _ => {}
        }
        if left <= self.margins.kill {
            self.kill();
        }
        if let Phase::Killing { count, .. } = &mut self.phase {
            if !self.exited {
                // If `/proc` cannot be read, at least the group of the command is killed.
                let _ = kill_process_group(self.command, Signal::KILL);
            }
            let refused = descendants::kill();
            *count += 1;
            if *count == ROUNDS_IN_SILENCE && !refused.is_empty() {
                let pids: Vec<String> = refused.iter().map(|pid| pid.as_raw_nonzero().to_string()).collect();
                note(&format!(
                    "leasehold: processes {} are still running: no permission to kill them",
                    pids.join(", ")
                ));
            }
        }
    }

    fn nap(&mut self) -> Duration {
        let now = self.clock.now();
        let left = self.until.since(now);
        let nap = match &mut self.phase {
            Phase::Running => left.saturating_sub(self.margins.term),
            Phase::Leaving(at) => at.since(now).min(left.saturating_sub(self.margins.term)),
            Phase::Ending(at) => at.since(now).min(left.saturating_sub(self.margins.kill)),
            Phase::Killing { rounds, .. } => rounds.pause(),
        };
        // tokio rounds timers up to whole milliseconds, and a timer of 0 ms would not wait at all.
        nap.clamp(Duration::from_millis(1), LOOK_EVERY)
    }
}

/// Names the processes that the command left behind. A service that a script started in the background ends with the
/// lock, and the user should know why.
fn tell_of_leftovers() {
    let left = descendants::all();
    let mut names: Vec<String> = left.iter().take(LEFTOVERS_TOLD).map(|process| process.title()).collect();
    if left.len() > names.len() {
        names.push(format!("{} more", left.len() - names.len()));
    }
    if !names.is_empty() {
        note(&format!(
            "leasehold: the command exited and left processes behind: {}. Stopping them before releasing the lock. \
             To keep a process running, start it under its own lock or outside any lock",
            names.join(", ")
        ));
    }
}

/// The exit code that shells use for this status.
fn exit_code(status: WaitStatus) -> u8 {
    let status = ExitStatus::from_raw(status.as_raw());
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(255)
}
