//! `leasehold cluster transfer-leader`: transfers leadership to another node.

use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output;
use serde::Serialize;

use super::{diagnose, print_result};

#[derive(Debug, clap::Args)]
pub struct TransferLeaderArgs {
    /// Node id of the new leader (default: the most up-to-date follower)
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    node: Option<u64>,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct LeaderTransferJson {
    leader: u64,
    leader_before: u64,
}

pub(super) async fn run(args: TransferLeaderArgs) -> Result<Exit, Failure> {
    let options = args.connection.client_options();
    let transferred = diagnose(&options, leasehold_client::transfer_leader(&options, args.node).await).await?;
    let (leader, leader_before) = (transferred.leader, transferred.leader_before);
    if leader == leader_before {
        output::print_notice(&format!("leasehold: node {leader} is already the leader"));
    }
    let json = LeaderTransferJson { leader, leader_before };
    let row = [leader.to_string(), leader_before.to_string()];
    print_result(args.output.output, &json, || output::print_table(["LEADER", "BEFORE"], [row]))?;
    Ok(Exit::Ok)
}
