//! `leasehold lock NAME… -- CMD`: runs a command while it holds locks.

use std::ffi::OsString;
use std::time::Duration;

use leasehold_cli::args::{ClientArgs, duration};
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, note, printable};
use leasehold_cli::signals::{self, SETTLE_MAX, Signals};
use leasehold_cli::{reaching, readers};
use leasehold_client::clock::{Clock, Moment};
use leasehold_client::{Client, Error, LockSetBuilder, LockSpec, MultiGuard, SessionId, TryAcquire, Wait};
use rustix::process::{Signal, kill_current_process_group};

use super::acquisition::in_the_way;
use super::because;
use super::locks::{held_text, why_text};
use super::waiting::Waiting;
use crate::cli::{SelfArgs, TakeArgs};
use crate::service_manager::SOCKET_VARIABLE;

mod environment;
mod notify;
mod silence;
mod supervise;
mod terminal;

use supervise::{Ending, Subject, supervise};

/// The longest time for one timer. Timers stand still while the machine is suspended.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The reason for a refusal if the cluster's format level is too low.
const LEVEL_TOO_LOW: &str = "LEVEL_TOO_LOW";

#[derive(Debug, clap::Args)]
pub(crate) struct LockArgs {
    /// Lock names; multiple locks are acquired atomically (all or none)
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
    #[command(flatten)]
    take: TakeArgs,
    /// Hold the lock at least this long, even if CMD exits sooner; keeps a job scheduled on several hosts from
    /// running twice because of clock skew
    #[arg(long, value_parser = duration, value_name = "DUR")]
    at_least: Option<Duration>,
    #[command(flatten)]
    client: ClientArgs,
    /// Command and arguments, run without a shell
    #[arg(last = true, required = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

/// The locks to take, and the command to run under them.
pub(super) struct Campaign {
    /// The locks, in words.
    pub(super) title: String,
    pub(super) locks: Vec<LockSpec>,
    pub(super) wait: Wait,
    /// Do not tell who holds a lock that is not free.
    pub(super) is_quiet: bool,
    /// The locks are held at least this long, even if the command ends sooner.
    pub(super) at_least: Duration,
    pub(super) ttl: Duration,
    /// Take the locks under this session instead of a new one.
    pub(super) session: Option<SessionId>,
    pub(super) actor: Option<String>,
    pub(super) lock_delay: Option<Duration>,
    pub(super) who: SelfArgs,
    pub(super) client: ClientArgs,
    pub(super) command: Vec<OsString>,
}

impl Campaign {
    fn waiting<'a>(&'a self, client: &'a Client) -> Waiting<'a> {
        let owner = self.who.owner.as_deref().unwrap_or(&client.options().owner);
        Waiting { client, locks: &self.locks, owner, is_quiet: self.is_quiet }
    }
}

pub(super) async fn run(args: LockArgs) -> Result<Exit, Failure> {
    let LockArgs { names, take, at_least, client, command } = args;
    let campaign = Campaign {
        title: names.join(", "),
        locks: take.specs(&names),
        wait: take.wait.wait(),
        is_quiet: take.wait.quiet,
        at_least: at_least.unwrap_or_default(),
        ttl: take.ttl(),
        session: take.session,
        actor: take.actor,
        lock_delay: take.lock_delay,
        who: take.who,
        client,
        command,
    };
    run_under(campaign).await
}

/// Takes the locks, runs the command, and releases the locks.
pub(super) async fn run_under(mut campaign: Campaign) -> Result<Exit, Failure> {
    campaign.title = printable(&campaign.title);
    // This comes first. From here on a signal cannot end the process without a release.
    let mut signals = Signals::listen()?;
    // These signals are for the command, which does not run yet.
    let _passed_over = Signals::for_others()?;
    let mut options = campaign.client.options();
    options.session_ttl = campaign.ttl;
    if let Some(owner) = &campaign.who.owner {
        options.owner.clone_from(owner);
    }
    let tells = !campaign.is_quiet;
    let client = tokio::select! {
        client = reaching::connect_as(options, &campaign.client.reach) => client?,
        signal = given_up(&mut signals, tells) => return Ok(signals::end_by(signal)),
    };
    let exit = tokio::select! {
        taken = take(&client, &mut campaign) => Ok(taken),
        // Dropping the future withdraws the request.
        signal = given_up(&mut signals, tells) => Err(signal),
    };
    let exit = match exit {
        Ok(Ok(Some(guard))) => hold(&campaign, guard, &mut signals).await,
        Ok(Ok(None)) => Ok(Ok(Exit::NotAcquired)),
        Ok(Err(failure)) => Err(failure),
        Err(signal) => Ok(Err(signal)),
    };
    // The release and the end of the wait must reach the cluster before the process ends.
    client.shutdown(SETTLE_MAX).await;
    Ok(exit?.unwrap_or_else(signals::end_by))
}

/// Returns the signal that ends the wait for the locks. If this process told why it waits, and its reader has gone, that
/// is the signal which a program gets that writes to such a pipe. Standard output belongs to the command.
async fn given_up(signals: &mut Signals, tells: bool) -> Signal {
    tokio::select! {
        signal = signals.next() => signal,
        () = readers::unread_in_a_wait(false, tells) => Signal::PIPE,
    }
}

/// Takes the locks. `None` means that another holder has one.
async fn take(client: &Client, campaign: &mut Campaign) -> Result<Option<MultiGuard>, Failure> {
    if campaign.wait != Wait::Try {
        campaign.waiting(client).check_not_within().await?;
    }
    Ok(take_now(client, campaign).await?)
}

/// Takes the locks under a session. Its watch tells at once if they are lost.
async fn take_now(client: &Client, campaign: &mut Campaign) -> Result<Option<MultiGuard>, Error> {
    let locks = campaign.locks.clone();
    if let Some(id) = campaign.session {
        let session = client.attach_session(id).await?;
        campaign.ttl = session.ttl();
        let asking = session.locks(locks);
        let asking = match &campaign.actor {
            Some(actor) => asking.actor(actor.as_str()),
            None => asking,
        };
        return ask(client, campaign, asking).await;
    }
    match ask(client, campaign, client.locks(locks.clone())).await {
        // During an upgrade the cluster may have no sessions yet. A lease for the locks alone is enough then.
        Err(Error::Refused { reason, .. }) if reason == LEVEL_TOO_LOW => {
            ask(client, campaign, client.locks(locks).own_lease().ttl(campaign.ttl)).await
        }
        taken => taken,
    }
}

/// Waits for the locks as long as the command line says.
async fn ask<L>(
    client: &Client,
    campaign: &Campaign,
    mut asking: LockSetBuilder<L>,
) -> Result<Option<MultiGuard>, Error> {
    if let Some(owner) = &campaign.who.owner {
        asking = asking.owner(owner);
    }
    if let Some(metadata) = &campaign.who.metadata {
        asking = asking.metadata(metadata);
    }
    if let Some(value) = &campaign.who.value {
        asking = asking.value(value.as_bytes());
    }
    if let Some(delay) = campaign.lock_delay {
        asking = asking.lock_delay(delay);
    }
    match campaign.wait {
        Wait::Try => match asking.try_acquire().await? {
            TryAcquire::Acquired(guard) => Ok(Some(guard)),
            TryAcquire::Held(held) => {
                if !campaign.is_quiet {
                    note(&format!("leasehold: {}", held_text(&held)));
                }
                Ok(None)
            }
        },
        Wait::For(span) => {
            let guard = campaign.waiting(client).told(asking.acquire_timeout(span)).await?;
            if guard.is_none() && !campaign.is_quiet {
                let held = in_the_way(client, &campaign.locks).await;
                note(&format!("leasehold: not acquired within {}: {}", output::span(span), held_text(&held)));
            }
            Ok(guard)
        }
        Wait::Forever => campaign.waiting(client).told(asking.acquire()).await.map(Some),
    }
}

/// Runs the command under the locks and releases them. `Err` means that this process must end by that signal.
async fn hold(campaign: &Campaign, guard: MultiGuard, signals: &mut Signals) -> Result<Result<Exit, Signal>, Failure> {
    let end = Clock::system().now().after(campaign.at_least);
    let mut environment = environment::of(&guard, &campaign.client);
    environment.0.extend(notify::relay().map(|socket| (SOCKET_VARIABLE, Some(socket))));
    let connection = campaign.client.reach.connection();
    let subject = Subject { title: &campaign.title, guard: &guard, ttl: campaign.ttl };
    let ending = tokio::select! {
        biased;
        ending = supervise(&campaign.command, &environment, &connection, &subject, signals) => ending?,
        never = silence::tell(&subject) => match never {},
    };
    let (exit, is_known, is_over) = match ending {
        Ending::Lost(why) => {
            note(&format!("leasehold: lost {}: {why}", campaign.title));
            return Ok(Ok(Exit::Lost));
        }
        Ending::Exited { code, is_over } => (Ok(Exit::Of(code)), true, is_over),
        Ending::Signalled { signal, told, is_over } => (Err(signal), told, is_over),
    };
    // If a lock was lost before the command ended, its last work was not protected.
    if let Some(loss) = guard.loss() {
        note(&format!("leasehold: lost {}: {}", campaign.title, why_text(&loss)));
        return Ok(Ok(Exit::Lost));
    }
    let signalled = if is_over { None } else { hold_on(campaign, &guard, end, signals).await };
    if !campaign.at_least.is_zero() && guard.loss().is_some() {
        // The command has ended, and the user knows of the loss.
        return Ok(exit);
    }
    if !release(campaign, guard).await {
        return Ok(Ok(Exit::Lost));
    }
    if let (false, Err(signal)) = (is_known, &exit) {
        // The terminal sent the signal to the command's process group only. The script around this process should get
        // it, too.
        let _ = kill_current_process_group(*signal);
    }
    Ok(signalled.map_or(exit, Err))
}

/// Keeps the locks until `end`, or until a signal or the loss of a lock.
async fn hold_on(campaign: &Campaign, guard: &MultiGuard, end: Moment, signals: &mut Signals) -> Option<Signal> {
    let clock = Clock::system();
    loop {
        let left = end.since(clock.now());
        if left.is_zero() {
            return None;
        }
        tokio::select! {
            () = tokio::time::sleep(left.min(LOOK_EVERY)) => {}
            signal = signals.next() => return Some(signal),
            loss = guard.lost() => {
                note(&format!("leasehold: lost {} before --at-least elapsed: {}", campaign.title, why_text(&loss)));
                return None;
            }
        }
    }
}

/// Releases the locks. Returns whether all of them were held until now. If the cluster does not answer, the user is
/// told, and it does not count as a loss.
async fn release(campaign: &Campaign, guard: MultiGuard) -> bool {
    match guard.release().await {
        Ok(locks) => {
            let lost = locks.iter().filter(|lock| !lock.released);
            let held = lost.clone().count() == 0;
            for lock in lost {
                let (name, why) = (printable(&lock.name), because(lock.reason));
                note(&format!("leasehold: lost {name} before releasing it{why}"));
            }
            held
        }
        Err(error) => {
            let until = match campaign.session {
                None => "it will expire on its own".to_owned(),
                Some(session) => format!("it stays held until session {session} ends"),
            };
            note(&format!("leasehold: cannot release {} ({until}): {error}", campaign.title));
            true
        }
    }
}
