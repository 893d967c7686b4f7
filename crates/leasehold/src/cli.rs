//! The CLI definition. `leasehold_commands` defines the subcommands that connect to a cluster.

use clap::{Parser, Subcommand};
use leasehold_bench::BenchCommand;
use leasehold_chaos as chaos;
use leasehold_commands::{ClientCommand, bundle, demo};
use leasehold_reaper::{LaunchArgs, ReaperArgs};

use crate::commands::{data_dir, manual};
use crate::dev::DevArgs;
use crate::serve::ServeArgs;

/// A Raft-replicated lock service: named locks, leases, fencing tokens.
#[derive(Debug, Parser)]
#[command(version = concat!(
    env!("CARGO_PKG_VERSION"), " (commit ", env!("SOURCE_COMMIT"), ", build ", env!("SOURCE_HASH"), ")"
))]
#[command(name = "leasehold", max_term_width = 100, arg_required_else_help = true)]
#[command(
    after_help = "Exit codes: 0 success, 64 usage error, 65 rejected or stale, 69 unavailable or outcome unknown, \
     70 internal error, 75 not acquired, 76 lock lost.\n\nQuotes and spaces around an environment variable's \
     value are ignored; an empty variable counts as unset."
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) subcommand: CliCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CliCommand {
    /// Run a development node or cluster on loopback, with temporary data
    Dev(DevArgs),
    /// Run a node, standalone or as part of a cluster
    #[command(alias = "start")]
    Serve(ServeArgs),
    /// Start a local cluster and show that a lock survives a leader failure
    Demo(demo::DemoArgs),
    /// Run copies of your program on a local cluster, and inject faults while they hold locks
    #[command(after_help = chaos::help())]
    Chaos(chaos::ChaosArgs),
    #[command(flatten)]
    Client(ClientCommand),
    /// Benchmark a cluster, or compare it with other systems
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Collect data for a bug report, or inspect the data of a stopped node
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Print a shell completion script
    Completions(manual::CompletionsArgs),
    /// Print the man pages, or write them to a directory
    Man(manual::ManArgs),
    /// Internal: supervise the command that `lock` runs
    #[command(hide = true)]
    Reaper(ReaperArgs),
    /// Internal: start a command for the reaper, in the terminal foreground if needed
    #[command(hide = true)]
    Launch(LaunchArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Create a support bundle with versions, settings, status, metrics and logs, but no secrets
    #[command(after_help = bundle::HELP)]
    Bundle(Box<bundle::BundleArgs>),
    /// Print a stopped node's log: entries, outcomes, state hash
    Log(data_dir::DebugLogArgs),
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn cli_definition_is_consistent() {
        Cli::command().debug_assert();
    }
}
