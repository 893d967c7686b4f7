//! Handles signals that would otherwise terminate the process, and signals to forward to a command that runs under a
//! lock.

use std::fs::File;
use std::future::poll_fn;
use std::io;
use std::os::unix::net::UnixStream;
use std::task::Poll;
use std::time::Duration;

use leasehold_client::Client;
use leasehold_os as os;
use rustix::process::{Signal, getpid};
use tokio::signal::unix::{self, SignalKind};

use crate::exit::{Exit, Failure};
use crate::{broken_pipe, output_queue};

/// How long to wait for pending cancellations and releases before exiting.
pub const CLEANUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Signals that terminate a subcommand.
const TERMINATION_SIGNALS: [Signal; 4] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT];
/// Signals that shut down a node. HUP is excluded: it is sent when a terminal closes, and conventionally makes a server
/// reload its configuration.
const NODE_TERMINATION_SIGNALS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];
/// Signals that a node logs and otherwise ignores. Other programs assign a meaning to them, and their default action
/// would terminate the node.
const NODE_LOG_ONLY_SIGNALS: [Signal; 3] = [Signal::HUP, Signal::USR1, Signal::USR2];
/// Signals that are forwarded to a command that runs under a lock: job control signals, and all others that a program
/// may handle, for example to reload, reopen its log or shut down gracefully. Signals that arrive together are
/// forwarded in the order of this list, so that `TSTP` precedes `CONT`.
///
/// Unnamed signals, and those that report a fault or resource limit of this process itself, are not forwarded.
const FORWARDED_SIGNALS: [&[Signal]; 3] = [
    &[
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
    ],
    os::NONSTANDARD_SIGNALS,
    // A service manager sends this to get a core dump of a hung program.
    &[Signal::ABORT],
];
/// Signals that are forwarded only by a process without a controlling terminal. gunicorn adds or removes a worker for
/// each. A terminal uses them to suspend a background job, which must include this process.
const TERMINAL_ACCESS_SIGNALS: [Signal; 2] = [Signal::TTIN, Signal::TTOU];

/// A set of signal listeners. A signal that was ignored at startup (by `nohup` or a shell's `&`) stays ignored, both in
/// this process and in its children.
#[derive(Debug)]
pub struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Listens for TERM, INT, HUP and QUIT.
    pub fn for_termination() -> Result<Self, Failure> {
        Self::register(&TERMINATION_SIGNALS)
    }

    pub fn for_node_termination() -> Result<Self, Failure> {
        Self::register(&NODE_TERMINATION_SIGNALS)
    }

    /// Listens for the signals that a node logs but otherwise ignores.
    pub fn for_logging() -> Result<Self, Failure> {
        Self::register(&NODE_LOG_ONLY_SIGNALS)
    }

    /// Listens for the non-terminating signals that are forwarded to a command.
    pub fn for_forwarding() -> Result<Self, Failure> {
        let mut signals = FORWARDED_SIGNALS.concat();
        let has_terminal = File::open("/dev/tty").is_ok();
        if !has_terminal {
            signals.extend(TERMINAL_ACCESS_SIGNALS);
        }
        Self::register(&signals)
    }

    /// Listens for the signals after which a full-screen program must restore the terminal or redraw it.
    pub fn for_screen() -> Result<Self, Failure> {
        let fatal = [Signal::USR1, Signal::USR2, Signal::ALARM, Signal::ABORT];
        Self::register(&[&TERMINATION_SIGNALS[..], &fatal, &[Signal::TSTP, Signal::CONT, Signal::WINCH]].concat())
    }

    fn register(signals: &[Signal]) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::internal(format!("cannot install signal handlers: {error}"));
        // tokio creates a socket pair for its first signal listener, and panics if the process is out of file
        // descriptors. Check for that here.
        drop(UnixStream::pair().map_err(failed)?);
        let ignored = os::ignored_signal_mask();
        let not_ignored = signals.iter().filter(|signal| ignored >> (signal.as_raw() - 1) & 1 == 0);
        let listeners = not_ignored.map(|signal| Ok((*signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?)));
        listeners.collect::<io::Result<_>>().map(Self).map_err(failed)
    }

    /// Waits for the next signal. This method is cancel safe.
    pub async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let mut listeners = self.0.iter_mut();
            let arrived =
                listeners.find_map(|(signal, stream)| stream.poll_recv(context).is_ready().then_some(*signal));
            arrived.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Runs `request` to completion, unless a termination signal arrives or the output pipe is closed first. In that case,
/// drops the future to cancel the request, runs `cleanup`, and terminates the process. Set `watch_stderr` if the caller
/// prints notices while it waits.
pub async fn cancel_on_signal(
    client: &Client,
    watch_stderr: bool,
    request: impl Future<Output = Result<Exit, Failure>>,
    cleanup: impl Future<Output = ()>,
) -> Result<Exit, Failure> {
    let mut signals = Signals::for_termination()?;
    let signal = tokio::select! {
        exit = request => return exit,
        signal = signals.next() => signal,
        () = broken_pipe::wait_for_broken_pipe(true, watch_stderr) => Signal::PIPE,
    };
    client.settle(CLEANUP_TIMEOUT).await;
    let _finished_in_time = tokio::time::timeout(CLEANUP_TIMEOUT, cleanup).await;
    Ok(terminate_with_signal(signal))
}

/// Runs a subcommand that needs no cleanup. PID 1 in a container has no default signal actions, so it must handle
/// termination signals itself.
pub async fn run_with_pid1_signals(subcommand: impl Future<Output = Result<Exit, Failure>>) -> Result<Exit, Failure> {
    if !getpid().is_init() {
        return subcommand.await;
    }
    let mut signals = Signals::for_termination()?;
    tokio::select! {
        exit = subcommand => exit,
        signal = signals.next() => Ok(terminate_with_signal(signal)),
    }
}

/// Terminates this process with `signal` rather than exiting normally, so that the calling shell aborts its script too.
pub fn terminate_with_signal(signal: Signal) -> Exit {
    output_queue::flush();
    // PID 1 in a container cannot kill itself with a signal.
    if !getpid().is_init() {
        // This is a requested shutdown, so a core dump would be useless and could overwrite that of the child command.
        os::disable_core_dump();
        let _ended = signal_hook::low_level::emulate_default_handler(signal.as_raw());
    }
    Exit::Custom(exit_code(signal))
}

/// Returns the exit code that shells report for a process killed by `signal`.
pub fn exit_code(signal: Signal) -> u8 {
    u8::try_from(128 + signal.as_raw()).unwrap_or(255)
}
