//! `leasehold check`: checks whether a fencing token is still current.

use leasehold_client::Token;
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, format_duration_ms, print_notice};
use leasehold_json::{LossJson, mode_name};
use serde::Serialize;

use super::lock_format::loss_text;
use super::not_found::not_held_text;
use super::print_result;

#[derive(Debug, clap::Args)]
pub struct CheckArgs {
    /// Lock name
    name: String,
    /// Fencing token to check
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    token: u64,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct CheckJson<'a> {
    #[serde(rename = "current")]
    is_current: bool,
    mode: Option<String>,
    left_ms: u64,
    #[serde(rename = "lost")]
    loss: Option<LossJson<'a>>,
    revision: u64,
}

pub(super) async fn run(args: CheckArgs) -> Result<Exit, Failure> {
    let client = connectivity::connect(&args.client).await?;
    let response = client.check_token(&args.name, Token(args.token)).await?;
    let mode = response.current.then(|| mode_name(response.mode()));
    if !response.current {
        let loss_suffix = response.loss.as_ref().map_or(String::new(), |loss| format!("; {}", loss_text(loss)));
        print_notice(&format!(
            "leasehold: {}",
            not_held_text(&client, &args.name, Some(args.token), &loss_suffix).await
        ));
    }
    let (left_ms, lost) = (response.left_ms, response.loss.as_ref().map(Into::into));
    let json = CheckJson {
        is_current: response.current,
        mode: mode.clone(),
        left_ms,
        loss: lost,
        revision: response.revision,
    };
    print_result(args.output.output, &json, || {
        let (current, left) =
            if response.current { ("yes", format_duration_ms(left_ms)) } else { ("no", String::new()) };
        let row = [args.name, args.token.to_string(), current.to_owned(), mode.unwrap_or_default(), left];
        output::print_table(["LOCK", "TOKEN", "CURRENT", "MODE", "LEFT"], [row]);
    })?;
    Ok(if response.current { Exit::Ok } else { Exit::Rejected })
}
