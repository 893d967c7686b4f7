//! The client subcommands. Each connects to a cluster, performs one operation, prints the result, and returns an exit
//! code.

use std::path::Path;

use futures_util::future::LocalBoxFuture;
use leasehold_client::{ClientOptions, Error, LossReason};
use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{print_result, to_millis};
use leasehold_command_io::{broken_pipe, signals};
use leasehold_json::reason_name;

pub use crate::elect::ElectArgs;
pub use crate::lock::LockArgs;
pub use crate::redis::REDIS_DATABASE_MAX;
pub use crate::subcommands::ClientCommand;
use crate::subcommands::{AccessCommand, ClusterCommand, LimitsCommand, SessionCommand};

mod access;
mod acquire;
mod acquisition;
mod args;
mod backup;
pub mod bundle;
mod busy_lock;
mod cancel;
mod check;
mod cluster;
mod convert;
pub mod demo;
mod elect;
mod force_release;
mod get;
pub mod health;
mod history;
mod last_renewal;
mod limits;
mod lock;
mod lock_format;
mod ls;
mod metrics_labels;
mod not_found;
mod observe;
mod outage_monitor;
mod rate_limit;
mod redis;
mod release;
mod remove;
mod renew;
mod secret;
mod semaphore;
mod session;
mod set_value;
mod shorten_grace_period;
mod subcommands;
mod top;
mod track;
mod tracked;
mod transfer_leader;
mod wait_reporter;
mod watch;

// The flags of the subcommands that list or change cluster-wide settings.
#[derive(Debug, clap::Args)]
pub struct SettingArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The functions on backups, which need server code.
#[derive(Debug, Clone, Copy)]
pub struct BackupReader {
    /// Creates a backup from the data directory of a stopped node.
    pub from_data_dir: fn(&Path) -> Result<String, Failure>,
    /// Validates a backup and the admins to keep, and returns lines that describe the restore.
    pub describe_restore: fn(&str, &[String]) -> Result<Vec<String>, Failure>,
    /// Returns the cluster whose backup would be lost if the second text replaced the first.
    pub find_lost_cluster: fn(&str, &str) -> Option<String>,
}

/// A running subcommand. It is boxed, because an `async fn` would be compiled in the crate that awaits it.
pub type CommandFuture = LocalBoxFuture<'static, Result<Exit, Failure>>;

pub fn run(subcommand: ClientCommand, backups: BackupReader) -> CommandFuture {
    Box::pin(run_with_signal_handling(subcommand, backups))
}

async fn run_with_signal_handling(subcommand: ClientCommand, backups: BackupReader) -> Result<Exit, Failure> {
    match subcommand {
        // These subcommands handle signals themselves, because they have locks to release or processes to stop.
        ClientCommand::Acquire(args) => Box::pin(acquire::run(args)).await,
        ClientCommand::Convert(args) => Box::pin(convert::run(args)).await,
        ClientCommand::Lock(args) => Box::pin(lock::run(args)).await,
        ClientCommand::Elect(args) => elect::run(args).await,
        subcommand => {
            // These subcommands only print, some indefinitely, so they can exit when stdout is closed. The others have
            // side effects or a meaningful exit code.
            let is_output_only =
                matches!(subcommand, ClientCommand::Watch(_) | ClientCommand::Observe(_) | ClientCommand::Ls(_));
            tokio::select! {
                biased;
                exit = Box::pin(signals::run_with_pid1_signals(dispatch(subcommand, backups))) => exit,
                // A closed pipe, as with `| head`, is not an error.
                () = broken_pipe::wait_for_stdout_closed(), if is_output_only => Ok(Exit::Ok),
            }
        }
    }
}

async fn dispatch(subcommand: ClientCommand, backups: BackupReader) -> Result<Exit, Failure> {
    match subcommand {
        ClientCommand::Renew(args) => renew::run(args).await,
        ClientCommand::Release(args) => release::run(args).await,
        ClientCommand::ForceRelease(args) => force_release::run(args).await,
        ClientCommand::Get(args) => get::run(args).await,
        ClientCommand::History(args) => history::run(args).await,
        ClientCommand::Ls(args) => ls::run(args).await,
        ClientCommand::Top(args) => Box::pin(top::run(args)).await,
        ClientCommand::Track(args) => Box::pin(track::track(args)).await,
        ClientCommand::Untrack(args) => Box::pin(track::untrack(args)).await,
        ClientCommand::Tracked(args) => Box::pin(tracked::run(args)).await,
        ClientCommand::Cancel(args) => Box::pin(cancel::run(args)).await,
        ClientCommand::Semaphore(subcommand) => Box::pin(semaphore::run(subcommand)).await,
        ClientCommand::RateLimit(subcommand) => Box::pin(rate_limit::run(subcommand)).await,
        ClientCommand::Check(args) => check::run(args).await,
        ClientCommand::SetValue(args) => set_value::run(args).await,
        ClientCommand::Watch(args) => watch::run(args).await,
        ClientCommand::Observe(args) => observe::run(args).await,
        ClientCommand::Session(SessionCommand::Open(args)) => session::open(args).await,
        ClientCommand::Session(SessionCommand::KeepAlive(args)) => session::keep_alive(args).await,
        ClientCommand::Session(SessionCommand::Close(args)) => session::close(args).await,
        ClientCommand::Session(SessionCommand::Ls(args)) => session::ls(args).await,
        ClientCommand::Session(SessionCommand::Get(args)) => session::get(args).await,
        ClientCommand::Cluster(ClusterCommand::Status(args)) | ClientCommand::Status(args) => {
            cluster::status(args).await
        }
        ClientCommand::Cluster(ClusterCommand::Init(args)) => Box::pin(cluster::init::run(args, backups)).await,
        ClientCommand::Cluster(ClusterCommand::Health(args)) => cluster::health::run(args).await,
        ClientCommand::Cluster(ClusterCommand::CanStop(args)) => Box::pin(cluster::can_stop::run(args)).await,
        ClientCommand::Cluster(ClusterCommand::RaiseLevel(args)) => cluster::raise_level(args).await,
        ClientCommand::Cluster(ClusterCommand::TransferLeader(args)) => transfer_leader::run(args).await,
        ClientCommand::Cluster(ClusterCommand::ShortenGracePeriod(args)) => shorten_grace_period::run(args).await,
        ClientCommand::Cluster(ClusterCommand::Remove(args)) => remove::run(args).await,
        ClientCommand::Cluster(ClusterCommand::Backup(args)) => backup::run(args, backups).await,
        ClientCommand::Limits(LimitsCommand::Get(args)) => limits::get(args).await,
        ClientCommand::Limits(LimitsCommand::Set(args)) => limits::set(args).await,
        ClientCommand::Access(AccessCommand::Grant(args)) => access::grant(args).await,
        ClientCommand::Access(AccessCommand::Ls(args)) => access::ls(args).await,
        ClientCommand::Access(AccessCommand::Locks(args)) => access::locks(args).await,
        ClientCommand::Access(AccessCommand::Revoke(args)) => access::revoke(args).await,
        ClientCommand::Access(AccessCommand::Rotate(args)) => access::rotate(args).await,
        ClientCommand::Access(AccessCommand::Require(args)) => access::require(args).await,
        ClientCommand::Redis(subcommand) => Box::pin(redis::run(subcommand)).await,
        ClientCommand::Secret(args) => secret::run(&args),
        ClientCommand::Acquire(_) | ClientCommand::Convert(_) | ClientCommand::Lock(_) | ClientCommand::Elect(_) => {
            Err(Failure::internal("internal error: this command handles signals itself"))
        }
    }
}

/// Converts the error of a request that was made without a `Client`, adding the likely cause of a connection failure.
async fn diagnose<T>(options: &ClientOptions, result: Result<T, Error>) -> Result<T, Failure> {
    match result {
        Ok(response) => Ok(response),
        Err(error) => Err(connectivity::diagnose_error(options, error).await),
    }
}

fn invalid_token_failure(text: &str) -> Failure {
    Failure::usage(format!("TOKEN: {text:?} is not a number: use the fencing token printed by `acquire`"))
}

/// Formats a loss reason as a message suffix, such as `: lease closed`. Empty if the cluster no longer has the reason.
fn reason_suffix(reason: Option<LossReason>) -> String {
    let reason = reason.and_then(reason_name);
    reason.map_or(String::new(), |reason| format!(": {}", reason.replace('_', " ")))
}
