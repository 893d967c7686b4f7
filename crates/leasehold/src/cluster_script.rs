//! The hidden subcommand behind `deploy/local/cluster.sh`.

use clap::Subcommand;
use leasehold_cli_support::exit::{Exit, Failure};
use leasehold_local_cluster::Verb;

pub(crate) const ABOUT: &str = "A Leasehold cluster of real processes on this machine, for experiments and faults";

#[derive(Debug, Subcommand)]
pub(crate) enum ScriptCommand {
    #[command(flatten)]
    Verb(Verb),
}

pub(crate) async fn run(command: ScriptCommand) -> Result<Exit, Failure> {
    match command {
        ScriptCommand::Verb(verb) => Box::pin(verb.run()).await,
    }
}
