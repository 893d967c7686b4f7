//! `leasehold cluster remove`: permanently removes a node from the cluster.

use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output;
use serde::Serialize;

use super::{diagnose, print_result};

#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Node id, as shown by `cluster status`
    #[arg(value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
    node: u64,
    /// Also count sick and lagging nodes towards the majority; this can end service until they recover
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct RemoveJson {
    #[serde(rename = "removed")]
    removed_node: u64,
}

pub(super) async fn run(args: RemoveArgs) -> Result<Exit, Failure> {
    let options = args.connection.client_options();
    let removed = match args.force {
        true => leasehold_client::force_remove_node(&options, args.node).await,
        false => leasehold_client::remove_node(&options, args.node).await,
    };
    diagnose(&options, removed).await?;
    let json = RemoveJson { removed_node: args.node };
    print_result(args.output.output, &json, || output::print_table(["REMOVED"], [[args.node.to_string()]]))?;
    Ok(Exit::Ok)
}
