//! The client subcommands. Each connects to a cluster, performs one operation, prints the result, and returns an exit
//! code.

use std::time::Duration;

use leasehold_cli::args::{ConnectionArgs, OutputArgs};
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, Format};
use leasehold_cli::{broken_pipe, connectivity, signals};
use leasehold_client::{ClientOptions, Error, LossReason};
use leasehold_json::reason_name;
use serde::Serialize;

use crate::cli::{AccessCommand, CliCommand, ClusterCommand, DebugCommand, LimitsCommand, SessionCommand};

pub(crate) mod access;
pub(crate) mod acquire;
mod acquisition;
pub(crate) mod backup;
pub(crate) mod bundle;
mod busy_lock;
pub(crate) mod check;
pub(crate) mod cluster;
pub(crate) mod convert;
pub(crate) mod debug;
pub(crate) mod demo;
pub(crate) mod elect;
pub(crate) mod force_release;
pub(crate) mod get;
pub(crate) mod history;
pub(crate) mod limits;
pub(crate) mod lock;
mod lock_format;
pub(crate) mod ls;
pub(crate) mod manual;
pub(crate) mod observe;
mod outage_monitor;
pub(crate) mod rate_limit;
pub(crate) mod redis;
pub(crate) mod release;
pub(crate) mod remove;
pub(crate) mod renew;
pub(crate) mod secret;
pub(crate) mod session;
pub(crate) mod set_value;
pub(crate) mod top;
pub(crate) mod track;
pub(crate) mod tracked;
pub(crate) mod transfer_leader;
mod wait_reporter;
pub(crate) mod watch;

// The flags of the subcommands that list or change cluster-wide settings.
#[derive(Debug, clap::Args)]
pub(crate) struct SettingArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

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
                exit = Box::pin(signals::run_with_pid1_signals(dispatch(subcommand))) => exit,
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
        CliCommand::Top(args) => Box::pin(top::run(args)).await,
        CliCommand::Track(args) => Box::pin(track::track(args)).await,
        CliCommand::Untrack(args) => Box::pin(track::untrack(args)).await,
        CliCommand::Tracked(args) => Box::pin(tracked::run(args)).await,
        CliCommand::RateLimit(subcommand) => Box::pin(rate_limit::run(subcommand)).await,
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
        CliCommand::Debug(DebugCommand::Log(args)) => debug::print_log(&args),
        CliCommand::Debug(DebugCommand::Bundle(args)) => bundle::run(*args).await,
        CliCommand::Redis(subcommand) => Box::pin(redis::run(subcommand)).await,
        CliCommand::Secret(args) => secret::run(&args),
        CliCommand::Completions(args) => manual::print_completions(&args),
        CliCommand::Man(args) => manual::generate_man_pages(&args),
        _ => Err(Failure::internal("internal error: no handler for this command")),
    }
}

/// Converts the error of a request that was made without a `Client`, adding the likely cause of a connection failure.
async fn diagnose<T>(options: &ClientOptions, result: Result<T, Error>) -> Result<T, Failure> {
    match result {
        Ok(response) => Ok(response),
        Err(error) => Err(connectivity::diagnose_error(options, error).await),
    }
}

/// Prints `json` or calls `print_table`, depending on `format`.
fn print_result(format: Format, json: &impl Serialize, print_table: impl FnOnce()) -> Result<(), Failure> {
    if format == Format::Json {
        return output::print_json(json).map(drop);
    }
    print_table();
    Ok(())
}

fn invalid_token_failure(text: &str) -> Failure {
    Failure::usage(format!("TOKEN: {text:?} is not a number: use the fencing token printed by `acquire`"))
}

fn to_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Formats a loss reason as a message suffix, such as `: lease closed`. Empty if the cluster no longer has the reason.
fn reason_suffix(reason: Option<LossReason>) -> String {
    let reason = reason.and_then(reason_name);
    reason.map_or(String::new(), |reason| format!(": {}", reason.replace('_', " ")))
}
