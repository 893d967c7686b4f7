//! The client subcommands. Each connects to a cluster, performs one operation, prints the result, and returns an exit
//! code.

use std::time::Duration;

use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::{broken_pipe, connectivity, signals};
use leasehold_client::LossReason;
use leasehold_json::reason_name;

use crate::cli::{AccessCommand, CliCommand, ClusterCommand, DebugCommand, LimitsCommand, SessionCommand};

mod access;
mod acquire;
mod acquisition;
mod backup;
mod bundle;
mod check;
mod cluster;
mod convert;
mod debug;
mod demo;
mod elect;
mod force_release;
mod get;
mod history;
mod limits;
mod lock;
mod lock_format;
mod ls;
mod manual;
mod observe;
mod outage_monitor;
mod release;
mod remove;
mod renew;
mod secret;
mod session;
mod set_value;
mod transfer_leader;
mod wait_reporter;
mod watch;

pub(crate) use access::{AccessLocksArgs, AccessLsArgs, GrantArgs, RequireArgs, RevokeArgs, RotateArgs};
pub(crate) use acquire::AcquireArgs;
pub(crate) use backup::BackupArgs;
pub(crate) use bundle::{BundleArgs, HELP as BUNDLE_HELP};
pub(crate) use check::CheckArgs;
pub(crate) use cluster::can_stop::{CanStopArgs, HELP as CAN_STOP_HELP};
pub(crate) use cluster::health::{HELP as HEALTH_HELP, HealthArgs};
pub(crate) use cluster::{RaiseLevelArgs, StatusArgs};
pub(crate) use convert::ConvertArgs;
pub(crate) use debug::DebugLogArgs;
pub(crate) use demo::DemoArgs;
pub(crate) use elect::ElectArgs;
pub(crate) use force_release::ForceReleaseArgs;
pub(crate) use get::GetArgs;
pub(crate) use history::HistoryArgs;
pub(crate) use limits::{LimitsGetArgs, LimitsSetArgs};
pub(crate) use lock::LockArgs;
pub(crate) use ls::LsArgs;
pub(crate) use manual::{CompletionsArgs, ManArgs};
pub(crate) use observe::ObserveArgs;
pub(crate) use release::ReleaseArgs;
pub(crate) use remove::RemoveArgs;
pub(crate) use renew::RenewArgs;
pub(crate) use secret::SecretArgs;
pub(crate) use session::{KeepAliveArgs, SessionArgs, SessionLsArgs, SessionOpenArgs};
pub(crate) use set_value::SetValueArgs;
pub(crate) use transfer_leader::TransferLeaderArgs;
pub(crate) use watch::WatchArgs;

pub(crate) async fn run(subcommand: CliCommand) -> Result<Exit, Failure> {
    let result = tokio::select! {
        biased;
        done = Box::pin(run_with_signal_handling(subcommand)) => done,
        never = connectivity::warn_if_slow() => never,
    };
    match result {
        Err(failure) => Err(connectivity::add_unavailable_reason(failure).await),
        exit => exit,
    }
}

async fn run_with_signal_handling(subcommand: CliCommand) -> Result<Exit, Failure> {
    match subcommand {
        // These subcommands handle signals themselves, because they have locks to release or processes to stop.
        CliCommand::Acquire(args) => Box::pin(acquire::run(args)).await,
        CliCommand::Convert(args) => Box::pin(convert::run(args)).await,
        CliCommand::Lock(args) => lock::run(args).await,
        CliCommand::Elect(args) => elect::run(args).await,
        CliCommand::Demo(args) => demo::run(args).await,
        CliCommand::Bench(subcommand) => leasehold_bench::run(subcommand).await,
        subcommand => {
            // These subcommands only print, some indefinitely, so they can exit when stdout is closed. The others have
            // side effects or a meaningful exit code.
            let is_output_only =
                matches!(subcommand, CliCommand::Watch(_) | CliCommand::Observe(_) | CliCommand::Ls(_));
            tokio::select! {
                biased;
                exit = Box::pin(signals::exit_on_signal_if_init(dispatch(subcommand))) => exit,
                // A closed pipe, as with `| head`, is not an error.
                () = broken_pipe::wait_for_stdout_closed(), if is_output_only => Ok(Exit::Ok),
            }
        }
    }
}

async fn dispatch(subcommand: CliCommand) -> Result<Exit, Failure> {
    match subcommand {
        CliCommand::Renew(args) => renew::run(args).await,
        CliCommand::Release(args) => release::run(args).await,
        CliCommand::ForceRelease(args) => force_release::run(args).await,
        CliCommand::Get(args) => get::run(args).await,
        CliCommand::History(args) => history::run(args).await,
        CliCommand::Ls(args) => ls::run(args).await,
        CliCommand::Check(args) => check::run(args).await,
        CliCommand::SetValue(args) => set_value::run(args).await,
        CliCommand::Watch(args) => watch::run(args).await,
        CliCommand::Observe(args) => observe::run(args).await,
        CliCommand::Session(SessionCommand::Open(args)) => session::open(args).await,
        CliCommand::Session(SessionCommand::KeepAlive(args)) => session::keep_alive(args).await,
        CliCommand::Session(SessionCommand::Close(args)) => session::close(args).await,
        CliCommand::Session(SessionCommand::Ls(args)) => session::ls(args).await,
        CliCommand::Session(SessionCommand::Get(args)) => session::get(args).await,
        CliCommand::Cluster(ClusterCommand::Status(args)) | CliCommand::Status(args) => cluster::status(args).await,
        CliCommand::Cluster(ClusterCommand::Health(args)) => cluster::health::run(args).await,
        CliCommand::Cluster(ClusterCommand::CanStop(args)) => Box::pin(cluster::can_stop::run(args)).await,
        CliCommand::Cluster(ClusterCommand::RaiseLevel(args)) => cluster::raise_level(args).await,
        CliCommand::Cluster(ClusterCommand::TransferLeader(args)) => transfer_leader::run(args).await,
        CliCommand::Cluster(ClusterCommand::Remove(args)) => remove::run(args).await,
        CliCommand::Cluster(ClusterCommand::Backup(args)) => backup::run(args).await,
        CliCommand::Limits(LimitsCommand::Get(args)) => limits::get(args).await,
        CliCommand::Limits(LimitsCommand::Set(args)) => limits::set(args).await,
        CliCommand::Access(AccessCommand::Grant(args)) => access::grant(args).await,
        CliCommand::Access(AccessCommand::Ls(args)) => access::ls(args).await,
        CliCommand::Access(AccessCommand::Locks(args)) => access::locks(args).await,
        CliCommand::Access(AccessCommand::Revoke(args)) => access::revoke(args).await,
        CliCommand::Access(AccessCommand::Rotate(args)) => access::rotate(args).await,
        CliCommand::Access(AccessCommand::Require(args)) => access::require(args).await,
        CliCommand::Debug(DebugCommand::Log(args)) => debug::log(&args),
        CliCommand::Debug(DebugCommand::Bundle(args)) => bundle::run(*args).await,
        CliCommand::Secret(args) => secret::run(&args),
        CliCommand::Completions(args) => manual::completions(&args),
        CliCommand::Man(args) => manual::man(&args),
        _ => Err(Failure::internal("internal error: no handler for this command")),
    }
}

fn to_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Formats a loss reason as a message suffix, such as `: lease closed`. Empty if the cluster no longer has the reason.
fn reason_suffix(reason: Option<LossReason>) -> String {
    let reason = reason.and_then(reason_name);
    reason.map_or(String::new(), |reason| format!(": {}", reason.replace('_', " ")))
}
