//! `leasehold force-release`.

use leasehold_cli::args::{ClientArgs, OutputArgs};
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, Format, note, printable};
use leasehold_cli::reaching;
use leasehold_client::Token;
use leasehold_json::{ForceReleaseJson, reason_name};

use super::because;

#[derive(Debug, clap::Args)]
pub(crate) struct ForceReleaseArgs {
    /// Lock name
    name: String,
    /// Fencing token of the grant to release, as shown by `get`; a later grant is not affected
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
    let client = reaching::connect(&args.client).await?;
    let answer = client.force_release(&args.name, Token(args.token), &args.reason).await?;
    if !answer.released {
        let (name, why) = (printable(&args.name), because(answer.reason));
        note(&format!("leasehold: {name} is not held with token {}{why}", args.token));
    }
    match args.output.output {
        Format::Json => {
            output::json(&ForceReleaseJson::new(answer.released, answer.reason.unwrap_or_default()))?;
        }
        Format::Table => {
            let reason = answer.reason.and_then(reason_name).unwrap_or_default();
            let row = [args.name, answer.released.to_string(), reason];
            output::table(["LOCK", "RELEASED", "REASON"], [row]);
        }
    }
    Ok(Exit::Ok)
}
