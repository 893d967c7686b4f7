//! `leasehold cluster transfer-leader`.

use leasehold_cli::args::{OutputArgs, ReachArgs};
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, Format};
use leasehold_cli::reaching;
use serde::Serialize;

#[derive(Debug, clap::Args)]
pub(crate) struct TransferLeaderArgs {
    /// Node id of the new leader (default: the most up-to-date follower)
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    node: Option<u64>,
    #[command(flatten)]
    reach: ReachArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// What `-o json` prints.
#[derive(Debug, Serialize)]
struct LeaderJson {
    leader: u64,
    leader_before: u64,
}

pub(super) async fn run(args: TransferLeaderArgs) -> Result<Exit, Failure> {
    let options = args.reach.options();
    let transferred = match leasehold_client::transfer_leader(&options, args.node).await {
        Ok(transferred) => transferred,
        Err(error) => return Err(reaching::unreached(&options, error).await),
    };
    let (leader, leader_before) = (transferred.leader, transferred.leader_before);
    if leader == leader_before {
        output::note(&format!("leasehold: node {leader} is already the leader"));
    }
    match args.output.output {
        Format::Json => {
            output::json(&LeaderJson { leader, leader_before })?;
        }
        Format::Table => output::table(["LEADER", "BEFORE"], [[leader.to_string(), leader_before.to_string()]]),
    }
    Ok(Exit::Ok)
}
