//! Receives signals that would otherwise end the process, or that are meant for a command under a lock.

use std::future::poll_fn;
use std::io;
use std::os::unix::net::UnixStream;
use std::task::Poll;
use std::time::Duration;

use leasehold_client::Client;
use rustix::process::{DumpableBehavior, Signal, getpid, set_dumpable_behavior};
use tokio::signal::unix::{self, SignalKind};

use crate::exit::{Exit, Failure};
use crate::readers;

/// How long the process waits for cancels and releases before it ends.
pub const SETTLE_MAX: Duration = Duration::from_secs(2);
/// Signals that end a verb.
const ENDING: [Signal; 4] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT];
/// Signals that end a node. HUP does not: it comes when a terminal closes, and tells servers to read their settings
/// again.
const ENDING_A_NODE: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];
/// Signals that have a meaning for other programs. By default they would end a node.
const FOR_OTHERS: [Signal; 3] = [Signal::HUP, Signal::USR1, Signal::USR2];
/// Signals for job control, and all others that a program may give a meaning to: to reload, to reopen its log, to end in
/// its own time. If two come at once, the first in this list is passed on first: a command must be stopped before it is
/// continued.
///
/// Some are not among them: those that tell of a fault or a limit of this process itself, and those without a name.
const FOR_A_COMMAND: [Signal; 12] = [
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
    pub fn listen() -> Result<Self, Failure> {
        Self::of(&ENDING)
    }

    /// Signals that end a node.
    pub fn that_end_a_node() -> Result<Self, Failure> {
        Self::of(&ENDING_A_NODE)
    }

    /// Signals that a node logs and does not end by.
    pub fn for_others() -> Result<Self, Failure> {
        Self::of(&FOR_OTHERS)
    }

    /// Signals that are passed on to a command and do not end it.
    pub fn for_a_command() -> Result<Self, Failure> {
        Self::of(&FOR_A_COMMAND)
    }

    fn of(signals: &[Signal]) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::internal(format!("cannot install signal handlers: {error}"));
        // tokio makes such a pair when it first watches a signal. It panics if the process has no descriptors left for
        // it.
        drop(UnixStream::pair().map_err(failed)?);
        let ignored = ignored();
        let heard = signals.iter().filter(|signal| ignored >> (signal.as_raw() - 1) & 1 == 0);
        let taken = heard.map(|signal| Ok((*signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?)));
        taken.collect::<io::Result<_>>().map(Self).map_err(failed)
    }

    /// The next signal. Dropping the future loses none.
    pub async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let arrived =
                self.0.iter_mut().find_map(|(signal, taken)| taken.poll_recv(context).is_ready().then_some(*signal));
            arrived.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Waits for `asking`. If a signal comes first, or nobody is left who would read the answer, it drops the future, which
/// withdraws the request. Then it runs `last_words` and ends the process. `notes` says whether it prints notes meanwhile.
pub async fn unless_signalled<F>(
    client: &Client,
    notes: bool,
    asking: F,
    last_words: impl Future<Output = ()>,
) -> Result<Exit, Failure>
where
    F: Future<Output = Result<Exit, Failure>>,
{
    let mut signals = Signals::listen()?;
    let signal = tokio::select! {
        exit = asking => return exit,
        signal = signals.next() => signal,
        () = readers::unread_in_a_wait(true, notes) => Signal::PIPE,
    };
    client.settle(SETTLE_MAX).await;
    let _in_time = tokio::time::timeout(SETTLE_MAX, last_words).await;
    Ok(end_by(signal))
}

/// Waits for a verb that leaves nothing behind. The first process of a container has no default handlers, so it must
/// receive ending signals itself.
pub async fn unless_ended(doing: impl Future<Output = Result<Exit, Failure>>) -> Result<Exit, Failure> {
    if !getpid().is_init() {
        return doing.await;
    }
    let mut signals = Signals::listen()?;
    tokio::select! {
        exit = doing => exit,
        signal = signals.next() => Ok(end_by(signal)),
    }
}

/// Ends this process by the signal itself. If it exited normally instead, a shell would go on with its script.
pub fn end_by(signal: Signal) -> Exit {
    // The first process of a container cannot end itself by a signal.
    if !getpid().is_init() {
        // It did what it was told to. A core would say nothing, and hide that of a command.
        let _may_leave_one = set_dumpable_behavior(DumpableBehavior::NotDumpable);
        let _ended = signal_hook::low_level::emulate_default_handler(signal.as_raw());
    }
    Exit::Of(exit_code(signal))
}

/// The signals that this process ignores, one bit each. 0 if the kernel does not tell.
fn ignored() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}

/// The exit code that shells use for a process that a signal ended.
pub fn exit_code(signal: Signal) -> u8 {
    u8::try_from(128 + signal.as_raw()).unwrap_or(255)
}
