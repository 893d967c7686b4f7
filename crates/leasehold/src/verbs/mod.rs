//! The client verbs. Each connects to a cluster, does one thing, prints the result, and returns an exit code.

use std::time::Duration;

use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::{reaching, readers, signals};
use leasehold_client::LossReason;
use leasehold_json::reason_name;

use crate::cli::{AccessVerb, ClusterVerb, DebugVerb, LimitsVerb, SessionVerb, Verb};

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
mod listening;
mod lock;
mod locks;
mod ls;
mod manual;
mod observe;
mod release;
mod remove;
mod renew;
mod secret;
mod session;
mod set_value;
mod transfer_leader;
mod waiting;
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

pub(crate) async fn run(verb: Verb) -> Result<Exit, Failure> {
    let told = tokio::select! {
        biased;
        done = Box::pin(do_it(verb)) => done,
        never = reaching::remark_on_silence() => never,
    };
    match told {
        Err(failure) => Err(reaching::explained(failure).await),
        exit => exit,
    }
}

async fn do_it(verb: Verb) -> Result<Exit, Failure> {
    match verb {
        // These verbs handle signals themselves, because they have something to release or to end.
        Verb::Acquire(args) => Box::pin(acquire::run(args)).await,
        Verb::Convert(args) => Box::pin(convert::run(args)).await,
        Verb::Lock(args) => lock::run(args).await,
        Verb::Elect(args) => elect::run(args).await,
        Verb::Demo(args) => demo::run(args).await,
        Verb::Bench(verb) => leasehold_bench::run(verb).await,
        verb => {
            // All that these do is to print, some for ever. Others have an effect, or an exit code that is an answer.
            let only_prints = matches!(verb, Verb::Watch(_) | Verb::Observe(_) | Verb::Ls(_));
            tokio::select! {
                biased;
                exit = Box::pin(signals::unless_ended(run_to_its_end(verb))) => exit,
                // A reader that has had enough (`| head`) is no error.
                () = readers::data_unread(), if only_prints => Ok(Exit::Ok),
            }
        }
    }
}

async fn run_to_its_end(verb: Verb) -> Result<Exit, Failure> {
    match verb {
        Verb::Renew(args) => renew::run(args).await,
        Verb::Release(args) => release::run(args).await,
        Verb::ForceRelease(args) => force_release::run(args).await,
        Verb::Get(args) => get::run(args).await,
        Verb::History(args) => history::run(args).await,
        Verb::Ls(args) => ls::run(args).await,
        Verb::Check(args) => check::run(args).await,
        Verb::SetValue(args) => set_value::run(args).await,
        Verb::Watch(args) => watch::run(args).await,
        Verb::Observe(args) => observe::run(args).await,
        Verb::Session(SessionVerb::Open(args)) => session::open(args).await,
        Verb::Session(SessionVerb::KeepAlive(args)) => session::keep_alive(args).await,
        Verb::Session(SessionVerb::Close(args)) => session::close(args).await,
        Verb::Session(SessionVerb::Ls(args)) => session::ls(args).await,
        Verb::Session(SessionVerb::Get(args)) => session::get(args).await,
        Verb::Cluster(ClusterVerb::Status(args)) | Verb::Status(args) => cluster::status(args).await,
        Verb::Cluster(ClusterVerb::Health(args)) => cluster::health::run(args).await,
        Verb::Cluster(ClusterVerb::CanStop(args)) => Box::pin(cluster::can_stop::run(args)).await,
        Verb::Cluster(ClusterVerb::RaiseLevel(args)) => cluster::raise_level(args).await,
        Verb::Cluster(ClusterVerb::TransferLeader(args)) => transfer_leader::run(args).await,
        Verb::Cluster(ClusterVerb::Remove(args)) => remove::run(args).await,
        Verb::Cluster(ClusterVerb::Backup(args)) => backup::run(args).await,
        Verb::Limits(LimitsVerb::Get(args)) => limits::get(args).await,
        Verb::Limits(LimitsVerb::Set(args)) => limits::set(args).await,
        Verb::Access(AccessVerb::Grant(args)) => access::grant(args).await,
        Verb::Access(AccessVerb::Ls(args)) => access::ls(args).await,
        Verb::Access(AccessVerb::Locks(args)) => access::locks(args).await,
        Verb::Access(AccessVerb::Revoke(args)) => access::revoke(args).await,
        Verb::Access(AccessVerb::Rotate(args)) => access::rotate(args).await,
        Verb::Access(AccessVerb::Require(args)) => access::require(args).await,
        Verb::Debug(DebugVerb::Log(args)) => debug::log(&args),
        Verb::Debug(DebugVerb::Bundle(args)) => bundle::run(*args).await,
        Verb::Secret(args) => secret::run(&args),
        Verb::Completions(args) => manual::completions(&args),
        Verb::Man(args) => manual::man(&args),
        _ => Err(Failure::internal("internal error: no handler for this command")),
    }
}

fn whole_millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// The reason for a sentence, such as `: lease closed`. Empty if the cluster does not remember it.
fn because(reason: Option<LossReason>) -> String {
    let reason = reason.and_then(reason_name);
    reason.map_or(String::new(), |reason| format!(": {}", reason.replace('_', " ")))
}
