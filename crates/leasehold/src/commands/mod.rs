//! Runs every subcommand that is not a node. Only those that need server code or the whole CLI definition are here.

use leasehold_command_connection::connectivity;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::signals;
use leasehold_commands::{BackupReader, bundle, demo};

use crate::cli::{CliCommand, DebugCommand};

mod backups;
pub(crate) mod data_dir;
pub(crate) mod manual;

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
        // These handle signals themselves.
        CliCommand::Client(subcommand) => {
            let backups = BackupReader {
                from_data_dir: data_dir::backup_text_from_data_dir,
                describe_restore: backups::describe_restore,
                find_lost_cluster: backups::find_lost_cluster,
            };
            leasehold_commands::run(subcommand, backups).await
        }
        CliCommand::Demo(args) => demo::run(args).await,
        CliCommand::Bench(subcommand) => leasehold_bench::run(subcommand).await,
        subcommand => Box::pin(signals::run_with_pid1_signals(dispatch(subcommand))).await,
    }
}

async fn dispatch(subcommand: CliCommand) -> Result<Exit, Failure> {
    match subcommand {
        CliCommand::Debug(DebugCommand::Log(args)) => data_dir::print_log(&args),
        CliCommand::Debug(DebugCommand::Bundle(args)) => bundle::run(*args).await,
        CliCommand::Completions(args) => manual::print_completions(&args),
        CliCommand::Man(args) => manual::generate_man_pages(&args),
        CliCommand::Client(_)
        | CliCommand::Demo(_)
        | CliCommand::Bench(_)
        | CliCommand::Serve(_)
        | CliCommand::Dev(_)
        | CliCommand::Chaos(_)
        | CliCommand::LocalCluster(_)
        | CliCommand::Reaper(_)
        | CliCommand::Launch(_) => Err(Failure::internal("internal error: this command has its own entry point")),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn crates_without_server_code_repeat_its_constants_exactly() {
        assert_eq!(leasehold_commands::REDIS_DATABASE_MAX, leasehold_consensus::REDIS_DATABASE_MAX);
        assert_eq!(leasehold_chaos::GRANT_LOG_TARGET, leasehold_frontend::GRANT_LOG_TARGET);
    }
}
