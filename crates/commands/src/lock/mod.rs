//! `leasehold lock NAME… -- CMD`: runs a command while holding locks.

use std::ffi::OsString;
use std::time::Duration;

use leasehold_client::clock::{Clock, Moment};
use leasehold_client::{Client, Error, LockSetBuilder, LockSpec, MultiGuard, SessionId, TryAcquire, Wait};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::parse_duration;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, print_notice, sanitize};
use leasehold_command_io::signals::{self, CLEANUP_TIMEOUT, Signals};
use leasehold_os::NOTIFY_SOCKET_VARIABLE;
use rustix::process::{Signal, kill_current_process_group};

use super::busy_lock::BusyLock;
use super::lock_format::loss_reason_text;
use super::reason_suffix;
use super::wait_reporter::WaitReporter;
use crate::args::{HolderArgs, LockRequestArgs, SignalArgs};

mod environment;
mod renewal_warning;
mod standby;
mod supervise;
mod terminal;

use standby::Standby;
use supervise::{CommandOutcome, HeldLocks, supervise};

/// The maximum length of a single sleep. Timers do not advance while the machine is suspended, so a long sleep could
/// overshoot its deadline.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest TTL of the session while this process waits for its locks. If it is killed in the queue, it can still be
/// granted them, and then blocks them until its session expires. Every cluster accepts this TTL.
const WAITING_TTL_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub struct LockArgs {
    /// Lock names; multiple locks are acquired atomically (all or none)
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
    #[command(flatten)]
    request: LockRequestArgs,
    /// Keep running and hold the lock at least this long, even if CMD exits sooner; unlike --min-hold, this ends
    /// early if leasehold is stopped
    #[arg(long, value_parser = parse_duration, value_name = "DUR")]
    at_least: Option<Duration>,
    /// Stop CMD and exit with 76 once the lock has been held this long, so that a job that hangs cannot keep it
    /// (default: 0s, for no limit)
    #[arg(long, value_parser = parse_duration, value_name = "DUR", conflicts_with = "session")]
    max_hold: Option<Duration>,
    #[command(flatten)]
    signals: SignalArgs,
    /// Exit with this code instead of 75 if --try or --wait does not get the lock; use 0 where a failure is retried
    #[arg(short = 'E', long, value_name = "CODE")]
    conflict_exit_code: Option<u8>,
    #[command(flatten)]
    client: ClientArgs,
    /// Command and arguments, run without a shell
    #[arg(last = true, required = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

/// The locks to acquire, and the command to run while holding them.
pub(super) struct LockJob {
    /// Names the locks in messages.
    pub(super) description: String,
    pub(super) locks: Vec<LockSpec>,
    pub(super) wait: Wait,
    /// The result if the locks are busy.
    pub(super) conflict_exit: Exit,
    /// Suppresses the message that names the holder of a busy lock.
    pub(super) is_quiet: bool,
    /// This process holds the locks at least this long, even if the command exits sooner.
    pub(super) at_least: Duration,
    pub(super) ttl: Duration,
    /// An existing session to use instead of opening a new one.
    pub(super) session: Option<SessionId>,
    pub(super) actor: Option<String>,
    pub(super) lock_delay: Option<Duration>,
    pub(super) min_hold: Option<Duration>,
    pub(super) priority: i32,
    pub(super) max_hold: Option<Duration>,
    pub(super) signals: SignalArgs,
    pub(super) holder: HolderArgs,
    pub(super) client: ClientArgs,
    pub(super) command: Vec<OsString>,
}

impl LockJob {
    fn wait_reporter<'a>(&'a self, client: &'a Client) -> WaitReporter<'a> {
        let owner = self.holder.owner.as_deref().unwrap_or(&client.options().owner);
        WaitReporter { client, locks: &self.locks, owner, is_quiet: self.is_quiet }
    }

    /// Returns the TTL that this process's own session has until the locks are granted.
    fn initial_ttl(&self) -> Duration {
        if self.wait == Wait::Try { self.ttl } else { self.ttl.min(WAITING_TTL_MAX) }
    }
}

pub(super) async fn run(args: LockArgs) -> Result<Exit, Failure> {
    let LockArgs { names, request, at_least, max_hold, signals, conflict_exit_code, client, command } = args;
    let max_hold = max_hold.filter(|max_hold| !max_hold.is_zero());
    if at_least.zip(max_hold).is_some_and(|(at_least, max_hold)| at_least > max_hold) {
        return Err(Failure::usage("--at-least is longer than --max-hold: shorten it, or raise --max-hold"));
    }
    let job = LockJob {
        description: names.join(", "),
        locks: request.lock_specs(&names),
        wait: request.wait.wait(),
        conflict_exit: conflict_exit_code.map_or(Exit::NotAcquired, Exit::Custom),
        is_quiet: request.wait.quiet,
        at_least: at_least.unwrap_or_default(),
        ttl: request.ttl(),
        session: request.session,
        actor: request.actor,
        lock_delay: request.lock_delay,
        min_hold: request.min_hold,
        priority: request.queue.priority,
        max_hold,
        signals,
        holder: request.holder,
        client,
        command,
    };
    run_locked(job).await
}

/// Acquires the locks, runs the command, and releases the locks.
pub(super) async fn run_locked(mut job: LockJob) -> Result<Exit, Failure> {
    job.description = sanitize(&job.description);
    // Install the handlers first, so that a signal cannot terminate the process without releasing the locks.
    let mut signals = Signals::for_termination()?;
    // These signals are meant for the command, so ignore them until it has started.
    let _ignored_signals = Signals::for_logging()?;
    let mut options = job.client.options();
    options.session_ttl = job.initial_ttl();
    if let Some(owner) = &job.holder.owner {
        options.owner.clone_from(owner);
    }
    let mut standby = Standby::new(&job.description, !job.is_quiet);
    let connecting = connectivity::connect_with_options(options, &job.client.connection);
    let client = match standby.wait_for_cluster(connecting, &mut signals).await {
        Ok(client) => client?,
        Err(signal) => return Ok(signals::terminate_with_signal(signal)),
    };
    let exit = match standby.wait_for_locks(Box::pin(acquire_unless_nested(&client, &mut job)), &mut signals).await {
        Ok(Ok(Some(guard))) => run_and_release(&job, guard, &standby, &mut signals).await,
        Ok(Ok(None)) => Ok(Ok(job.conflict_exit)),
        Ok(Err(failure)) => Err(failure),
        Err(signal) => Ok(Err(signal)),
    };
    // The release or cancellation must reach the cluster before the process exits. It must also precede the close of
    // the session, which would end the run as a failure, without its exit status.
    let deadline = Clock::system().now().after(CLEANUP_TIMEOUT);
    client.settle(CLEANUP_TIMEOUT).await;
    client.shutdown(deadline.since(Clock::system().now())).await;
    Ok(exit?.unwrap_or_else(signals::terminate_with_signal))
}

/// Acquires the locks, after checking that an enclosing `leasehold lock` does not hold them. Returns `None` if they are
/// busy.
async fn acquire_unless_nested(client: &Client, job: &mut LockJob) -> Result<Option<MultiGuard>, Failure> {
    if job.wait != Wait::Try {
        job.wait_reporter(client).check_not_held_by_parent().await?;
    }
    Ok(acquire_locks(client, job).await?)
}

/// Acquires the locks under a session, because a session watches for events and so detects a lost lock immediately.
async fn acquire_locks(client: &Client, job: &mut LockJob) -> Result<Option<MultiGuard>, Error> {
    let locks = job.locks.clone();
    if let Some(id) = job.session {
        let session = client.attach_session(id).await?;
        job.ttl = session.ttl();
        let mut request = session.locks(locks);
        if let Some(actor) = &job.actor {
            request = request.actor(actor.as_str());
        }
        return send_acquire(client, job, request).await;
    }
    acquire_under_own_session(client, job).await
}

async fn acquire_under_own_session(client: &Client, job: &LockJob) -> Result<Option<MultiGuard>, Error> {
    let request = client.locks(job.locks.clone());
    if job.initial_ttl() == job.ttl {
        return send_acquire(client, job, request).await;
    }
    // Report a TTL that the cluster rejects now, rather than after the wait.
    client.session().ttl(job.ttl).open().await?.close().await?;
    let Some(mut guard) = send_acquire(client, job, request).await? else { return Ok(None) };
    // After an error, the release must report a failure.
    guard.set_exit_status(Exit::Internal.code().into());
    guard.raise_ttl(job.ttl).await?;
    Ok(Some(guard))
}

/// Sends the request and waits as specified by `--try` or `--wait`.
async fn send_acquire<L>(
    client: &Client,
    job: &LockJob,
    mut request: LockSetBuilder<L>,
) -> Result<Option<MultiGuard>, Error> {
    if let Some(owner) = &job.holder.owner {
        request = request.owner(owner);
    }
    if let Some(metadata) = &job.holder.metadata {
        request = request.metadata(metadata);
    }
    if let Some(value) = &job.holder.value {
        request = request.value(value.as_bytes());
    }
    if let Some(delay) = job.lock_delay {
        request = request.lock_delay(delay);
    }
    if let Some(min_hold) = job.min_hold {
        request = request.min_hold(min_hold);
    }
    request = request.priority(job.priority);
    match job.wait {
        Wait::Try => match request.try_acquire().await? {
            TryAcquire::Acquired(guard) => Ok(Some(guard)),
            TryAcquire::Busy(held) => {
                if !job.is_quiet {
                    print_notice(&format!("leasehold: {}", BusyLock::after_try_lock(client, held).await));
                }
                Ok(None)
            }
        },
        Wait::For(timeout) => {
            let guard = job.wait_reporter(client).report_while_waiting(request.acquire_timeout(timeout)).await?;
            if guard.is_none() && !job.is_quiet {
                let busy = BusyLock::first_of(client, &job.locks).await;
                let timeout = output::format_duration(timeout);
                print_notice(&format!("leasehold: not acquired within {timeout}: {busy}"));
            }
            Ok(guard)
        }
        Wait::Forever => job.wait_reporter(client).report_while_waiting(request.acquire()).await.map(Some),
    }
}

/// Runs the command, then releases the locks. An inner `Err` is the signal with which this process must terminate.
async fn run_and_release(
    job: &LockJob,
    mut guard: MultiGuard,
    standby: &Standby,
    signals: &mut Signals,
) -> Result<Result<Exit, Signal>, Failure> {
    // Every return releases the locks with the status that was set last.
    guard.set_exit_status(Exit::Internal.code().into());
    let hold_deadline = Clock::system().now().after(job.at_least);
    let mut environment = environment::command_env(&guard, &job.client);
    environment.0.extend(standby.start_relay().map(|socket| (NOTIFY_SOCKET_VARIABLE, Some(socket))));
    let connection = job.client.connection.settings();
    let held_locks = HeldLocks { description: &job.description, guard: &guard, ttl: job.ttl, max_hold: job.max_hold };
    let outcome = tokio::select! {
        biased;
        outcome = supervise(&job.command, &environment, &connection, &held_locks, signals, job.signals) => outcome?,
        never = standby.cover_startup() => match never {},
        never = renewal_warning::warn_on_stalled_renewal(&held_locks) => match never {},
    };
    guard.set_exit_status(Exit::LockLost.code().into());
    let (exit, reached_wrapper, is_stop_requested) = match outcome {
        CommandOutcome::LockLost(reason) => {
            print_notice(&format!("leasehold: lost {}: {reason}", job.description));
            return Ok(Ok(Exit::LockLost));
        }
        CommandOutcome::Exited { code, is_stop_requested } => (Ok(Exit::Custom(code)), true, is_stop_requested),
        CommandOutcome::Signaled { signal, reached_wrapper, is_stop_requested } => {
            (Err(signal), reached_wrapper, is_stop_requested)
        }
    };
    // If a lock was lost before the command exited, the end of its work was unprotected.
    if let Some(loss) = guard.loss() {
        print_notice(&format!("leasehold: lost {}: {}", job.description, loss_reason_text(&loss)));
        return Ok(Ok(Exit::LockLost));
    }
    guard.set_exit_status(exit.map_or_else(signals::exit_code, Exit::code).into());
    let stop_signal = if is_stop_requested { None } else { hold_until(job, &guard, hold_deadline, signals).await };
    if !job.at_least.is_zero() && guard.loss().is_some() {
        // The command finished before the lock was lost, so its exit status stands. `hold_until` has already reported
        // the loss.
        return Ok(exit);
    }
    if !release_locks(job, guard).await {
        return Ok(Ok(Exit::LockLost));
    }
    if let (false, Err(signal)) = (reached_wrapper, &exit) {
        // The terminal signaled only the command's process group. Forward the signal so that an enclosing script
        // receives it too.
        let _ = kill_current_process_group(*signal);
    }
    Ok(stop_signal.map_or(exit, Err))
}

/// Holds the locks until `hold_deadline`, a signal or the loss of a lock. Returns the signal, if any.
async fn hold_until(job: &LockJob, guard: &MultiGuard, hold_deadline: Moment, signals: &mut Signals) -> Option<Signal> {
    let clock = Clock::system();
    loop {
        let left = hold_deadline.since(clock.now());
        if left.is_zero() {
            return None;
        }
        tokio::select! {
            () = tokio::time::sleep(left.min(POLL_INTERVAL)) => {}
            signal = signals.next() => return Some(signal),
            loss = guard.lost() => {
                print_notice(&format!("leasehold: lost {} before --at-least elapsed: {}", job.description, loss_reason_text(&loss)));
                return None;
            }
        }
    }
}

/// Releases the locks. Returns whether all of them were still held. A failed request is reported but does not count as
/// a loss.
async fn release_locks(job: &LockJob, guard: MultiGuard) -> bool {
    match guard.release().await {
        Ok(locks) => {
            let lost = locks.iter().filter(|lock| !lock.released);
            let held = lost.clone().count() == 0;
            for lock in lost {
                let (name, reason) = (sanitize(&lock.name), reason_suffix(lock.reason));
                print_notice(&format!("leasehold: lost {name} before releasing it{reason}"));
            }
            held
        }
        Err(error) => {
            let until = match job.session {
                None => "it will expire on its own".to_owned(),
                Some(session) => format!("it stays held until session {session} ends"),
            };
            print_notice(&format!("leasehold: cannot release {} ({until}): {error}", job.description));
            true
        }
    }
}
