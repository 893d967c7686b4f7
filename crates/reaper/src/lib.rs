//! The reaper: a supervisor process between `leasehold lock` and its command. `leasehold chaos` uses one for each copy.
//!
//! The reaper starts the command and terminates it together with all its descendants, regardless of their session or
//! process group. As a child subreaper, it adopts any orphans among them. It tracks the lease deadline itself, so the
//! command is terminated in time even if `leasehold lock` is stopped or starved of CPU. It detects the death of
//! `leasehold lock` through EOF on a pipe and a parent-death signal. The reaper exits once no descendant is left.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use leasehold_cli_support::exit::{Exit, Failure, report_result};
use leasehold_cli_support::os;
use leasehold_cli_support::output::print_notice;
use leasehold_cli_support::signals::Signals;
use leasehold_client::clock::{Clock, Moment};
use nix::sys::signal::{SigSet, SigmaskHow, Signal as NamedSignal};
use rustix::process::{Pid, Signal, WaitStatus, getppid, kill_process_group};
use rustix::stdio::{dup2_stdin, dup2_stdout};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

pub mod control;
pub mod descendants;
pub mod foreground;
mod launch;
mod margins;
mod notices;
mod release;
mod stop;
mod stop_matcher;
mod witness;

use control::{Instruction, MessageSender, Report};
use descendants::{KillBackoff, ReapOutcome};
pub use launch::{LaunchArgs, run as launch};
pub use margins::SignalMargins;
use notices::{report_leftover_processes, report_stopping_processes};
use release::release_locks;
use stop::Stops;
use witness::Witness;

/// Set by `startup.c`, only within this process, if SIGPIPE was ignored at startup.
const SIGPIPE_VARIABLE: &str = "LEASEHOLD_IGNORES_SIGPIPE";
/// The delay between the command's exit and SIGTERM to the processes that it left behind. The last process of a
/// pipeline may still be writing its output.
const LEFTOVER_TERM_DELAY: Duration = Duration::from_millis(200);
/// The delay between SIGTERM and SIGKILL for leftover processes.
const LEFTOVER_KILL_DELAY: Duration = Duration::from_secs(1);
/// How long processes may outlive a stopped command before the reaper reports that it is waiting for them.
const STOP_NOTICE_DELAY: Duration = Duration::from_secs(2);
/// The maximum length of a single sleep. Timers do not advance while the machine is suspended, but leases do expire, so
/// the deadline is rechecked at least this often.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of SIGKILL rounds after which processes that cannot be killed are reported.
const KILL_ROUNDS_BEFORE_WARNING: u32 = 20;

/// Arguments of the hidden verb `reaper`. Only `leasehold lock` and `leasehold chaos` use it.
#[derive(Debug, clap::Args)]
pub struct ReaperArgs {
    /// Process id of `leasehold lock`
    #[arg(long)]
    parent: i32,
    /// Paths of the control, status and settings pipes, or the name of a socket to receive them from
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
    /// Find out whether the signals that `leasehold lock` forwards were also sent to the command
    #[arg(long)]
    witness: bool,
    /// A signal that stays blocked, because `leasehold lock` was started that way
    #[arg(long)]
    blocked: Vec<NamedSignal>,
    /// The command
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

impl ReaperArgs {
    /// Builds the command that runs `leasehold reaper`. Start it with [`Self::spawn`].
    pub fn command(
        reaper_pipes: &control::ReaperPipes,
        deadline: Moment,
        margins: SignalMargins,
        wrapper_group: Option<Pid>,
        command: &[OsString],
    ) -> std::io::Result<tokio::process::Command> {
        let mut reaper = tokio::process::Command::new(os::current_exe()?);
        reaper.arg0("leasehold").args(["reaper", "--parent", &std::process::id().to_string()]);
        let pipes = reaper_pipes.pipe_args()?;
        reaper.args(pipes.iter().flat_map(|location| ["--pipe", location.as_str()]));
        reaper.args(["--until", &control::moment_to_nanos(deadline).to_string()]);
        reaper.args(["--term-ms", &margins.sigterm.as_millis().to_string()]);
        reaper.args(["--kill-ms", &margins.sigkill.as_millis().to_string()]);
        if reaper_pipes.is_for_locks() {
            reaper.arg("--witness");
        }
        if let Some(wrapper_group) = wrapper_group {
            reaper.args(["--home", &wrapper_group.as_raw_nonzero().to_string()]);
        }
        if std::env::var_os(SIGPIPE_VARIABLE).is_some() {
            reaper.arg("--without-sigpipe");
        }
        reaper.args(SigSet::thread_get_mask()?.iter().flat_map(|signal| ["--blocked", signal.as_str()]));
        // Use a new process group, so that signals to the group of `leasehold lock` reach the command only if they are
        // forwarded.
        reaper.arg("--").args(command).process_group(0);
        Ok(reaper)
    }

    /// Starts the reaper with signals blocked, because it takes a moment to leave this process group and to install its
    /// signal handlers.
    pub fn spawn(mut reaper: tokio::process::Command) -> std::io::Result<tokio::process::Child> {
        with_signals_blocked(|| reaper.spawn())
    }
}

/// Runs `spawn` with all signals blocked in this thread, so that the new process inherits that mask.
fn with_signals_blocked<T>(spawn: impl FnOnce() -> std::io::Result<T>) -> std::io::Result<T> {
    let previous = SigSet::from_iter(NamedSignal::iterator()).thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
    let child = spawn();
    previous.thread_set_mask()?;
    child
}

/// Runs the reaper on the main thread, because its children receive the parent-death signal when the thread that
/// spawned them exits.
pub fn run(args: ReaperArgs) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    report_result(match runtime {
        Ok(runtime) => runtime.block_on(run_reaper(args)),
        Err(error) => Err(Failure::internal(format!("cannot start the runtime: {error}"))),
    })
}

async fn run_reaper(args: ReaperArgs) -> Result<Exit, Failure> {
    let failed = |resource, error| Failure::internal(format!("the reaper cannot set up its {resource}: {error}"));
    // `systemctl stop` and similar tools signal the reaper too. Ignore these signals so that the command has time to
    // shut down.
    let _ignored_signals = (Signals::for_termination()?, Signals::for_forwarding()?);
    // SIGCHLD reports both state changes of children and, as the parent-death signal, the death of the parent.
    let mut child_signals = signal(SignalKind::child()).map_err(|error| failed("signals", error))?;
    let blocked_by_spawn: SigSet = NamedSignal::iterator().filter(|signal| !args.blocked.contains(signal)).collect();
    blocked_by_spawn.thread_unblock().map_err(|error| failed("signals", error.into()))?;
    // If these calls have no effect, the instruction pipe still reveals the parent's death, but processes that leave
    // the command's group may outlive the command.
    os::set_parent_death_signal(Signal::CHILD);
    os::become_subreaper();
    let (mut instructions, reports, connection) =
        control::open_pipes(&args.pipe).map_err(|error| failed("pipes", error))?;
    let (parent, clock) = (Pid::from_raw(args.parent), Clock::system());
    if getppid() != parent {
        return Err(Failure::internal("`leasehold reaper` is internal: only `leasehold lock` can start it"));
    }
    let started = spawn_command(&args);
    // Leave the command as the only holder of its stdin and stdout, so that closing them takes effect.
    detach_stdio();
    let command_pid = match started {
        Ok(command_pid) => command_pid,
        Err(code) => {
            reports.send(&Report::Exited(code));
            return Ok(Exit::Ok);
        }
    };
    let stops = Stops::new(command_pid, args.witness.then(Witness::start).flatten());
    reports.send(&Report::Started(command_pid));
    let margins =
        SignalMargins { sigterm: Duration::from_millis(args.term_ms), sigkill: Duration::from_millis(args.kill_ms) };
    let deadline = control::moment_from_nanos(args.until);
    let phase = Phase::Running;
    let mut reaper = Reaper { command_pid, has_command_exited: false, stops, deadline, margins, phase, clock, reports };
    // Tracked separately from `getppid`: a dying parent closes its pipes first, and under load `getppid` can still
    // return its pid after all descendants have been killed.
    let mut is_control_pipe_closed = false;
    while reaper.reap_children() {
        reaper.check_deadlines();
        tokio::select! {
            order = instructions.next(), if !reaper.is_killing() => match order {
                Some(order) => reaper.handle_instruction(order),
                None => {
                    is_control_pipe_closed = true;
                    reaper.kill();
                }
            },
            _ = child_signals.recv(), if reaper.needs_sigchld() => if getppid() != parent { reaper.kill() },
            () = sleep(reaper.next_poll_delay()) => {}
        }
    }
    if is_control_pipe_closed || getppid() != parent {
        release_locks(&connection).await;
    }
    Ok(Exit::Ok)
}

/// Starts the command in a new process group. On failure, prints the reason and returns the exit code that a shell
/// would use.
fn spawn_command(args: &ReaperArgs) -> Result<Pid, u8> {
    let Some(program) = args.command.first() else { return Err(127) };
    // The `Child` can be dropped: the reaper waits for the command along with all its other children.
    let started = LaunchArgs::command(args).and_then(|mut launch| launch.process_group(0).spawn());
    started.map(|child| Pid::from_child(&child)).map_err(|error| report_exec_failure(program, &error))
}

/// Redirects stdin and stdout, which this process does not use, to `/dev/null`. Otherwise this process would keep a
/// pipeline's pipes open after the command has closed them, and the rest of the pipeline would keep waiting.
pub fn detach_stdio() {
    if let Ok(null) = File::options().read(true).write(true).open("/dev/null") {
        let _released = (dup2_stdin(&null), dup2_stdout(&null));
    }
}

/// Prints why a program cannot be run, and returns the exit code that a shell would use.
fn report_exec_failure(program: &OsStr, error: &std::io::Error) -> u8 {
    let is_shell_line = program.to_str().is_some_and(|text| text.contains(' ') && !text.contains('/'));
    let advice = if is_shell_line { ". To run a shell command line, use: sh -c 'LINE'" } else { "" };
    print_notice(&format!("leasehold: cannot run {}: {error}{advice}", program.display()));
    if error.kind() == std::io::ErrorKind::NotFound { 127 } else { 126 }
}

struct Reaper {
    /// The command's pid, which is also its process group id.
    command_pid: Pid,
    has_command_exited: bool,
    stops: Stops,
    deadline: Moment,
    margins: SignalMargins,
    phase: Phase,
    clock: Clock,
    reports: MessageSender,
}

enum Phase {
    Running,
    /// The command has exited. Any leftover processes receive SIGTERM at this time.
    Draining(Moment),
    /// A stop has ended the command, and the remaining processes take as long as they need. They are reported at this
    /// time.
    Stopping(Option<Moment>),
    /// All processes have been sent SIGTERM, and receive SIGKILL at this time.
    Terminating(Moment),
    Killing {
        backoff: KillBackoff,
        rounds_done: u32,
    },
}

impl Reaper {
    /// Handles all pending state changes of children. Returns whether any descendant remains.
    fn reap_children(&mut self) -> bool {
        loop {
            match descendants::reap(Some(self.command_pid)) {
                ReapOutcome::ChildChanged(pid, status) if pid == self.command_pid => self.handle_command_status(status),
                ReapOutcome::ChildChanged(pid, status) if !status.stopped() => self.stops.on_child_exited(pid),
                ReapOutcome::ChildChanged(..) => {}
                ReapOutcome::Unchanged => return true,
                ReapOutcome::NoDescendants => return false,
            }
        }
    }

    fn handle_command_status(&mut self, status: WaitStatus) {
        if let Some(signal) = status.stopping_signal() {
            if let Some(signal) = Signal::from_named_raw(signal) {
                self.reports.send(&Report::Stopped(signal));
            }
            return;
        }
        self.has_command_exited = true;
        let signal = status.terminating_signal().and_then(Signal::from_named_raw);
        self.stops.on_command_exited(signal);
        self.reports.send(&signal.map_or_else(|| Report::Exited(exit_code(status)), Report::Killed));
        if matches!(self.phase, Phase::Running) {
            self.phase = Phase::Draining(self.clock.now().after(LEFTOVER_TERM_DELAY));
        }
    }

    fn handle_instruction(&mut self, instruction: Instruction) {
        match instruction {
            Instruction::Deadline(deadline) => {
                self.deadline = deadline;
                self.stops.on_wrapper_alive(self.clock.now());
            }
            // The pid cannot be reused until the command has been reaped.
            Instruction::Signal(signal) if !self.has_command_exited => {
                // This fails harmlessly if the group no longer exists.
                let _ = kill_process_group(self.command_pid, signal);
            }
            Instruction::Signal(_) => {}
            Instruction::Stop(request) => self.stops.on_request(request, self.clock.now()),
            Instruction::Interrupted(signal) => self.stops.on_interrupted(signal),
            Instruction::Terminate(grace) => self.terminate(grace),
        }
    }

    /// Sends SIGTERM now and schedules SIGKILL after `grace`, unless termination has already begun.
    fn terminate(&mut self, grace: Duration) {
        if matches!(self.phase, Phase::Running | Phase::Draining(_) | Phase::Stopping(_)) {
            self.phase = Phase::Terminating(self.clock.now().after(grace));
            self.stops.stop_witness();
            descendants::send_sigterm_to_all(self.command_pid);
        }
    }

    fn kill(&mut self) {
        if !self.is_killing() {
            self.phase = Phase::Killing { backoff: KillBackoff::default(), rounds_done: 0 };
            self.stops.stop_witness();
        }
    }

    fn is_killing(&self) -> bool {
        matches!(self.phase, Phase::Killing { .. })
    }

    /// The fallbacks poll instead while they read the process table in every round, because each read causes a SIGCHLD.
    fn needs_sigchld(&self) -> bool {
        os::CAN_ADOPT_ORPHANS || !(self.has_command_exited || self.is_killing())
    }

    fn check_deadlines(&mut self) {
        let now = self.clock.now();
        let left = self.deadline.since(now);
        self.stops.poll(now);
        if matches!(self.phase, Phase::Draining(at) if now >= at) && self.stops.has_ended_command() {
            self.phase = Phase::Stopping(Some(now.after(STOP_NOTICE_DELAY)));
        }
        match &mut self.phase {
            Phase::Running | Phase::Draining(_) | Phase::Stopping(_) if left <= self.margins.sigterm => {
                self.reports.send(&Report::LeaseExpiring);
                self.terminate(self.margins.sigterm);
            }
            // If the stop has reached the command directly, the command can exit before the stop is reported.
            Phase::Draining(at) if now >= *at && !self.stops.is_undecided() => {
                report_leftover_processes(self.stops.processes());
                self.terminate(LEFTOVER_KILL_DELAY);
            }
            Phase::Stopping(report_at) => {
                if report_at.take_if(|at| now >= *at).is_some() {
                    report_stopping_processes(self.stops.processes());
                }
                // The undecided stop may have reached the orphans.
                if !self.stops.is_undecided() {
                    self.stops.signal_orphans();
                }
            }
            Phase::Terminating(at) if now >= *at => self.kill(),
            _ => {}
        }
        if left <= self.margins.sigkill {
            self.kill();
        }
        if let Phase::Killing { rounds_done, .. } = &mut self.phase {
            if os::CAN_ADOPT_ORPHANS && !self.has_command_exited {
                // Kill at least the command's process group, in case the process table cannot be read.
                let _ = kill_process_group(self.command_pid, Signal::KILL);
            }
            let unkillable = descendants::send_sigkill_to_all(Some(self.command_pid));
            *rounds_done += 1;
            if *rounds_done == KILL_ROUNDS_BEFORE_WARNING && !unkillable.is_empty() {
                let pids: Vec<String> = unkillable.iter().map(|pid| pid.as_raw_nonzero().to_string()).collect();
                let pids = pids.join(", ");
                print_notice(&format!("leasehold: processes {pids} are still running: no permission to kill them"));
            }
        }
    }

    fn next_poll_delay(&mut self) -> Duration {
        let now = self.clock.now();
        let left = self.deadline.since(now);
        let delay = match &mut self.phase {
            Phase::Draining(at) if now < *at => at.since(now).min(left.saturating_sub(self.margins.sigterm)),
            Phase::Running | Phase::Draining(_) | Phase::Stopping(_) => left.saturating_sub(self.margins.sigterm),
            Phase::Terminating(at) => at.since(now).min(left.saturating_sub(self.margins.sigkill)),
            Phase::Killing { backoff, .. } => backoff.next_delay(),
        };
        // tokio rounds timers up to whole milliseconds, but a zero timer would not wait at all.
        delay.clamp(Duration::from_millis(1), POLL_INTERVAL)
    }
}

/// Converts a wait status to the exit code that a shell would report.
fn exit_code(status: WaitStatus) -> u8 {
    let status = ExitStatus::from_raw(status.as_raw());
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(255)
}
