//! `leasehold cluster remove`: permanently removes a node from the cluster.

use leasehold_cli::args::{ConnectionArgs, OutputArgs};
use leasehold_cli::connectivity;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, Format};
use serde::Serialize;

#[derive(Debug, clap::Args)]
pub(crate) struct RemoveArgs {
    /// Node id, as shown by `cluster status`
    #[arg(value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
    node: u64,
    #[command(flatten)]
    reach: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct RemovedJson {
    removed: u64,
}

pub(super) async fn run(args: RemoveArgs) -> Result<Exit, Failure> {
    let options = args.reach.options();
    if let Err(error) = leasehold_client::remove_node(&options, args.node).await {
        return Err(connectivity::diagnose_error(&options, error).await);
    }
    match args.output.output {
        Format::Json => {
            output::print_json(&RemovedJson { removed: args.node })?;
        }
        Format::Table => output::print_table(["REMOVED"], [[args.node.to_string()]]),
    }
    Ok(Exit::Ok)
}
