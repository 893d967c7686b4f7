//! The CLI definition. `leasehold_commands` defines the subcommands that connect to a cluster.

use std::ffi::OsString;

use clap::{Args as _, CommandFactory as _, Parser, Subcommand};
use leasehold_bench::BenchCommand;
use leasehold_chaos as chaos;
use leasehold_commands::{ClientCommand, ElectArgs, LockArgs, bundle, demo};
use leasehold_local_cluster::Verb;
use leasehold_reaper::{LaunchArgs, ReaperArgs};

use crate::cluster_script::{self, ScriptCommand};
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
    Serve(Box<ServeArgs>),
    /// Start a local cluster and show that a lock survives a leader failure
    Demo(demo::DemoArgs),
    /// Test your program: run copies of it, and inject faults while they hold locks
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
    #[command(subcommand, hide = true, about = cluster_script::ABOUT, after_help = Verb::HELP)]
    LocalCluster(ScriptCommand),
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

/// The sections of `leasehold --help`. clap can group only options.
const SECTIONS: [(&str, &[&str]); 7] = [
    ("First steps", &["demo", "dev", "lock", "ls", "get"]),
    ("Use locks", &["acquire", "renew", "release", "check", "convert", "set-value", "session"]),
    ("Elect a leader", &["elect", "observe"]),
    (
        "Investigate locks",
        &["top", "history", "watch", "track", "tracked", "untrack", "force-release", "cancel", "semaphore"],
    ),
    ("Run a cluster", &["serve", "cluster", "secret", "access", "limits", "rate-limit", "redis", "debug"]),
    ("Test and measure", &["chaos", "bench"]),
    ("Get help", &["completions", "man"]),
];

/// Returns a definition that can parse `line`, but not necessarily print its help.
///
/// A command under a lock starts this program three times. Building all subcommands would cost each of those processes
/// more than its own work, so they get only their own.
pub(crate) fn command_for(line: &[OsString]) -> clap::Command {
    let subcommand = match line.get(1).and_then(|word| word.to_str()) {
        Some("lock") => LockArgs::augment_args(clap::Command::new("lock")),
        Some("elect") => ElectArgs::augment_args(clap::Command::new("elect")),
        Some("reaper") => ReaperArgs::augment_args(clap::Command::new("reaper")),
        Some("launch") => LaunchArgs::augment_args(clap::Command::new("launch")),
        _ => return command_with_sections(),
    };
    clap::Command::new("leasehold").subcommand(subcommand)
}

/// Returns the CLI definition, with its subcommands grouped by task in the help.
pub(crate) fn command_with_sections() -> clap::Command {
    let command = Cli::command().mut_subcommand("local-cluster", cluster_script::with_script_usage);
    let width = SECTIONS.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or(0);
    let header = *command.get_styles().get_header();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in SECTIONS {
        template += &format!("\n{header}{title}:{header:#}\n");
        for name in names {
            let about = command.find_subcommand(name).and_then(clap::Command::get_about).map(ToString::to_string);
            template += &format!("  {name:width$}  {}\n", about.unwrap_or_default());
        }
    }
    let hint = "Run `leasehold COMMAND --help` for the options of a command.";
    command.help_template(format!("{template}\n{header}Options:{header:#}\n{{options}}\n\n{hint}{{after-help}}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cli_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn processes_of_a_lock_build_only_their_own_subcommand() {
        for name in ["lock", "elect", "reaper", "launch"] {
            let line = ["leasehold", name, "--tll"].map(OsString::from);
            let own = command_for(&line);
            assert_eq!(own.get_subcommands().count(), 1, "{name}");
            let flags = |root: &clap::Command| {
                let flags = root.find_subcommand(name).unwrap().get_arguments();
                flags.map(|flag| flag.get_id().clone()).collect::<Vec<_>>()
            };
            assert_eq!(flags(&own), flags(&Cli::command()), "{name}");
            let error = |root: clap::Command| root.try_get_matches_from(&line).unwrap_err().to_string();
            assert_eq!(error(own), error(command_with_sections()), "{name}");
        }
    }

    #[test]
    fn help_lists_each_visible_command_once_on_one_line() {
        let help = command_with_sections().render_help().to_string();
        for command in Cli::command().get_subcommands() {
            let count = help.lines().filter(|line| line.starts_with(&format!("  {} ", command.get_name()))).count();
            assert_eq!(count, usize::from(!command.is_hide_set()), "{}:\n{help}", command.get_name());
        }
        assert!(help.lines().all(|line| line.len() <= 100), "{help}");
    }
}
