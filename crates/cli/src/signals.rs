//! Receives signals that would otherwise end the process, or that are meant for a command under a lock.

use std::future::poll_fn;
use std::io;
use std::os::unix::net::UnixStream;
use std::task::Poll;
use std::time::Duration;

use leasehold_client::Client;
use rustix::process::{DumpableBehavior, Signal, getpid, set_dumpable_behavior};
use tokio::signal::unix::{self, SignalKind};

use crate::broken_pipe;
use crate::exit::{Exit, Failure};

/// How long the process waits for cancels and releases before it ends.
pub const CLEANUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Signals that end a verb.
const TERMINATION_SIGNALS: [Signal; 4] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT];
/// Signals that end a node. HUP does not: it comes when a terminal closes, and tells servers to read their settings
/// again.
const NODE_TERMINATION_SIGNALS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];
/// Signals that have a meaning for other programs. By default they would end a node.
const NODE_LOG_ONLY_SIGNALS: [Signal; 3] = [Signal::HUP, Signal::USR1, Signal::USR2];
/// Signals for job control, and all others that a program may give a meaning to: to reload, to reopen its log, to end in
/// its own time. If two come at once, the first in this list is passed on first: a command must be stopped before it is
/// continued.
///
/// Some are not among them: those that tell of a fault or a limit of this process itself, and those without a name.
const FORWARDED_SIGNALS: [Signal; 12] = [
    Signal::TSTP,
    Signal::CONT,
    Signal::USR1,
    Signal::USR2,
    Signal::WINCH,
    Signal::ALARM,
    Signal::VTALARM,
    Signal::PROF,
    Signal::IO,
    Signal::URG,
    Signal::POWER,
    // A service manager asks by it for the core of a program that hangs.
    Signal::ABORT,
];

/// Signals that this process receives. If it was started to ignore a signal (`nohup`, a shell's `&`), it still ignores
/// that, and so do its children.
#[derive(Debug)]
pub struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// TERM, INT, HUP and QUIT.
    pub fn listen_for_termination() -> Result<Self, Failure> {
        Self::register(&TERMINATION_SIGNALS)
    }

    /// Signals that end a node.
    pub fn listen_for_node_termination() -> Result<Self, Failure> {
        Self::register(&NODE_TERMINATION_SIGNALS)
    }

    /// Signals that a node logs and does not end by.
    pub fn listen_for_log_only() -> Result<Self, Failure> {
        Self::register(&NODE_LOG_ONLY_SIGNALS)
    }

    /// Signals that are passed on to a command and do not end it.
    pub fn listen_for_forwarded() -> Result<Self, Failure> {
        Self::register(&FORWARDED_SIGNALS)
    }

    fn register(signals: &[Signal]) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::internal(format!("cannot install signal handlers: {error}"));
        // tokio makes such a pair when it first watches a signal. It panics if the process has no descriptors left for
        // it.
        drop(UnixStream::pair().map_err(failed)?);
        let ignored = ignored_signal_mask();
        let not_ignored = signals.iter().filter(|signal| ignored >> (signal.as_raw() - 1) & 1 == 0);
        let listeners = not_ignored.map(|signal| Ok((*signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?)));
        listeners.collect::<io::Result<_>>().map(Self).map_err(failed)
    }

    /// The next signal. Dropping the future loses none.
    pub async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let arrived = self
                .0
                .iter_mut()
                .find_map(|(signal, listener)| listener.poll_recv(context).is_ready().then_some(*signal));
            arrived.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Waits for `asking`. If a signal comes first, or nobody is left who would read the answer, it drops the future, which
/// withdraws the request. Then it runs `last_words` and ends the process. `notes` says whether it prints notes meanwhile.
pub async fn cancel_on_signal<F>(
    client: &Client,
    watch_stderr: bool,
    request: F,
    cleanup: impl Future<Output = ()>,
) -> Result<Exit, Failure>
where
    F: Future<Output = Result<Exit, Failure>>,
{
    let mut signals = Signals::listen_for_termination()?;
    let signal = tokio::select! {
        exit = request => return exit,
        signal = signals.next() => signal,
        () = broken_pipe::wait_for_output_closed_while_blocked(true, watch_stderr) => Signal::PIPE,
    };
    client.settle(CLEANUP_TIMEOUT).await;
    let _finished_in_time = tokio::time::timeout(CLEANUP_TIMEOUT, cleanup).await;
    Ok(terminate_with_signal(signal))
}

/// Waits for a verb that leaves nothing behind. The first process of a container has no default handlers, so it must
/// receive ending signals itself.
pub async fn exit_on_signal_if_init(subcommand: impl Future<Output = Result<Exit, Failure>>) -> Result<Exit, Failure> {
    if !getpid().is_init() {
        return subcommand.await;
    }
    let mut signals = Signals::listen_for_termination()?;
    tokio::select! {
        exit = subcommand => exit,
        signal = signals.next() => Ok(terminate_with_signal(signal)),
    }
}

/// Ends this process by the signal itself. If it exited normally instead, a shell would go on with its script.
pub fn terminate_with_signal(signal: Signal) -> Exit {
    // The first process of a container cannot end itself by a signal.
    if !getpid().is_init() {
        // It did what it was told to. A core would say nothing, and hide that of a command.
        let _best_effort = set_dumpable_behavior(DumpableBehavior::NotDumpable);
        let _ended = signal_hook::low_level::emulate_default_handler(signal.as_raw());
    }
    Exit::Code(exit_code(signal))
}

/// The signals that this process ignores, one bit each. 0 if the kernel does not tell.
fn ignored_signal_mask() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}

/// The exit code that shells use for a process that a signal ended.
pub fn exit_code(signal: Signal) -> u8 {
    u8::try_from(128 + signal.as_raw()).unwrap_or(255)
}
