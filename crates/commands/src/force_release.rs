//! `leasehold force-release`: releases a lock that another client holds, or ends a reservation.

use leasehold_client::Token;
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, print_notice};
use leasehold_json::{ForceReleaseJson, reason_name};

use super::not_found::not_held_text;
use super::{print_result, reason_suffix};

#[derive(Debug, clap::Args)]
pub struct ForceReleaseArgs {
    /// Lock name
    name: String,
    /// Fencing token of the grant or reservation to end, as shown by `get`; a later grant is not affected
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    token: u64,
    /// Reason, which is logged and shown to the holder
    #[arg(long)]
    reason: String,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: ForceReleaseArgs) -> Result<Exit, Failure> {
    let client = connectivity::connect(&args.client).await?;
    let response = client.force_release(&args.name, Token(args.token), &args.reason).await?;
    if !response.released {
        let text = not_held_text(&client, &args.name, Some(args.token), &reason_suffix(response.reason)).await;
        print_notice(&format!("leasehold: {text}"));
    }
    let json = ForceReleaseJson::new(response.released, response.reason.unwrap_or_default());
    print_result(args.output.output, &json, || {
        let reason = response.reason.and_then(reason_name).unwrap_or_default();
        let row = [args.name, response.released.to_string(), reason];
        output::print_table(["LOCK", "RELEASED", "REASON"], [row]);
    })?;
    Ok(Exit::Ok)
}
