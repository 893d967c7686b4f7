//! The hidden subcommand behind `deploy/local/cluster.sh`.

use clap::{Command, Subcommand};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_local_cluster::Verb;

pub(crate) const ABOUT: &str = "A Leasehold cluster of real processes on this machine, for experiments and faults";

#[derive(Debug, Subcommand)]
pub(crate) enum ScriptCommand {
    #[command(flatten)]
    Verb(Verb),
    /// Run clients against every node while CMD injects faults, then end all faults and judge what the clients saw
    ///
    /// Exit code: 0 passed; 1 failed; 2 inconclusive, for example because CMD failed, or no fault had an effect.
    Check(leasehold_chaos::CheckArgs),
}

/// Makes the help and the errors name the script, which is what the user has typed.
pub(crate) fn with_script_usage(command: Command) -> Command {
    command.override_usage("cluster.sh <COMMAND>").mut_subcommands(|verb| {
        let usage = verb.clone().bin_name(format!("cluster.sh {}", verb.get_name())).render_usage().to_string();
        verb.override_usage(usage.trim_start_matches("Usage: ").to_owned())
    })
}

pub(crate) async fn run(command: ScriptCommand) -> Result<Exit, Failure> {
    match command {
        ScriptCommand::Verb(verb) => Box::pin(verb.run()).await,
        ScriptCommand::Check(args) => leasehold_chaos::check(args).await,
    }
}
