//! The reaper: a supervisor process between `leasehold lock` and its command. `leasehold chaos` uses one for each copy.
//!
//! The reaper starts the command and terminates it together with all its descendants, regardless of their session or
//! process group. As a child subreaper, it adopts any orphans among them. It tracks the lease deadline itself, so the
//! command is terminated in time even if `leasehold lock` is stopped or starved of CPU. It detects the death of
//! `leasehold lock` through EOF on a pipe and a parent-death signal. The reaper exits once no descendant is left. If
//! it is killed before that, the kernel kills the command's process group.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::FutureExt as _;
use leasehold_client::clock::{Clock, Moment};
use leasehold_command_io::exit::{Exit, Failure, report_result};
use leasehold_command_io::output::print_notice;
use leasehold_command_io::signals::Signals;
use leasehold_os as os;
use nix::sys::signal::{SigSet, SigmaskHow, Signal as NamedSignal};
use rustix::process::{Pid, Signal, getppid};
use rustix::stdio::{dup2_stdin, dup2_stdout};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

pub mod control;
pub mod descendants;
pub mod foreground;
mod job;
mod kill_switch;
mod launch;
mod margins;
mod notices;
mod release;
mod stop;
mod witness;

use control::Report;
use job::RunningJob;
use kill_switch::KillSwitch;
pub use launch::{LaunchArgs, run as launch};
pub use margins::SignalMargins;
use release::Takeover;
use stop::{Event, StopMachine};
use witness::Witness;

/// Set by `startup.c`, only within this process, if SIGPIPE was ignored at startup.
const SIGPIPE_VARIABLE: &str = "LEASEHOLD_IGNORES_SIGPIPE";
/// The maximum length of a single sleep. Timers do not advance while the machine is suspended, but leases do expire, so
/// the deadline is rechecked at least this often.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of the hidden verb `reaper`. Only `leasehold lock` and `leasehold chaos` use it.
#[derive(Debug, clap::Args)]
pub struct ReaperArgs {
    /// Process id of `leasehold lock`
    #[arg(long)]
    parent: i32,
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
    /// Builds the command that runs `leasehold reaper`. Start it with [`Self::spawn`], and do not set its stdin:
    /// `command` gets `stdin`.
    pub fn command(
        reaper_pipes: &control::ReaperPipes,
        deadline: Moment,
        margins: SignalMargins,
        wrapper_group: Option<Pid>,
        command: &[OsString],
        stdin: impl AsFd,
    ) -> std::io::Result<tokio::process::Command> {
        let mut reaper = tokio::process::Command::new(os::current_exe()?);
        reaper.arg0("leasehold").args(["reaper", "--parent", &std::process::id().to_string()]);
        reaper.stdin(reaper_pipes.offer(stdin.as_fd())?);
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
    let (mut instructions, reports, connection) = control::open_pipes().map_err(|error| failed("pipes", error))?;
    let (parent, clock) = (Pid::from_raw(args.parent), Clock::system());
    if getppid() != parent {
        return Err(Failure::internal("`leasehold reaper` is internal: only `leasehold lock` can start it"));
    }
    let kill_switch = KillSwitch::new().map_err(|error| failed("sockets", error))?;
    let started = spawn_command(&args, &kill_switch);
    // Leave the command as the only holder of its stdin and stdout, so that closing them takes effect.
    detach_stdio();
    let command_pid = match started {
        Ok(command_pid) => command_pid,
        Err(code) => {
            reports.send(&Report::Exited(code));
            return Ok(Exit::Ok);
        }
    };
    let mut job = RunningJob::new(command_pid, args.witness.then(Witness::start).flatten(), reports);
    let margins =
        SignalMargins { sigterm: Duration::from_millis(args.term_ms), sigkill: Duration::from_millis(args.kill_ms) };
    let mut machine = StopMachine::new(clock.now(), control::moment_from_nanos(args.until), margins);
    // Tracked separately from `getppid`: a dying parent closes its pipes first, and under load `getppid` can still
    // return its pid after all descendants have been killed.
    let mut is_control_pipe_closed = false;
    let takeover = Takeover::new(&connection);
    let mut renewing = pin!(takeover.keep_renewing());
    let mut received = None;
    while let Some(mut events) = job.observe() {
        // Read every pending instruction, or a reaper that was starved of CPU would act on an outdated deadline.
        while !is_control_pipe_closed && let Some(next) = received.take().or_else(|| instructions.next().now_or_never())
        {
            is_control_pipe_closed = next.is_none();
            events.extend(next.map(Event::Instruction));
        }
        let has_wrapper_died = is_control_pipe_closed || getppid() != parent;
        events.extend(has_wrapper_died.then_some(Event::WrapperDied));
        for event in events {
            machine.on_event(event, clock.now(), &job).into_iter().for_each(|action| job.perform(action));
        }
        machine.on_time(clock.now(), &job).into_iter().for_each(|action| job.perform(action));
        // tokio rounds timers up to whole milliseconds, but a zero timer would not wait at all.
        let delay = machine.next_delay(clock.now()).clamp(Duration::from_millis(1), POLL_INTERVAL);
        tokio::select! {
            biased;
            next = instructions.next(), if !is_control_pipe_closed => received = Some(next),
            _ = child_signals.recv() => {}
            () = sleep(delay) => {}
            never = &mut renewing, if has_wrapper_died => match never {},
        }
    }
    kill_switch.disarm();
    if is_control_pipe_closed || received == Some(None) || getppid() != parent {
        takeover.release_locks().await;
    }
    Ok(Exit::Ok)
}

/// Starts the command in a new process group. On failure, prints the reason and returns the exit code that a shell
/// would use.
fn spawn_command(args: &ReaperArgs, kill_switch: &KillSwitch) -> Result<Pid, u8> {
    let Some(program) = args.command.first() else { return Err(127) };
    // The `Child` can be dropped: the reaper waits for the command along with all its other children.
    let started = LaunchArgs::command(args, kill_switch).and_then(|mut launch| launch.process_group(0).spawn());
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
