//! `leasehold cluster transfer-leader`: transfers leadership to another node.

use leasehold_cli::args::{ConnectionArgs, OutputArgs};
use leasehold_cli::connectivity;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, Format};
use serde::Serialize;

#[derive(Debug, clap::Args)]
pub(crate) struct TransferLeaderArgs {
    /// Node id of the new leader (default: the most up-to-date follower)
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    node: Option<u64>,
    #[command(flatten)]
    reach: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct LeaderTransferJson {
    leader: u64,
    leader_before: u64,
}

pub(super) async fn run(args: TransferLeaderArgs) -> Result<Exit, Failure> {
    let options = args.reach.options();
    let transferred = match leasehold_client::transfer_leader(&options, args.node).await {
        Ok(transferred) => transferred,
        Err(error) => return Err(connectivity::diagnose_error(&options, error).await),
    };
    let (leader, leader_before) = (transferred.leader, transferred.leader_before);
    if leader == leader_before {
        output::print_notice(&format!("leasehold: node {leader} is already the leader"));
    }
    match args.output.output {
        Format::Json => {
            output::print_json(&LeaderTransferJson { leader, leader_before })?;
        }
        Format::Table => output::print_table(["LEADER", "BEFORE"], [[leader.to_string(), leader_before.to_string()]]),
    }
    Ok(Exit::Ok)
}
