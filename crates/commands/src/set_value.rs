//! `leasehold set-value`: replaces the value published with a grant.

use leasehold_client::{Error, Token, ValueSet};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure, without_field};
use leasehold_command_io::output::{self, print_notice, sanitize};
use leasehold_json::reason_name;
use serde::Serialize;

use super::not_found::not_held_text;
use super::{print_result, reason_suffix};

#[derive(Debug, clap::Args)]
pub struct SetValueArgs {
    /// Lock name
    name: String,
    /// Fencing token of the grant whose value to set
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    token: u64,
    /// New value
    value: String,
    /// Set the value only if this is its current version (0 for a new grant, incremented by each change)
    #[arg(long)]
    version: u64,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct SetValueJson {
    #[serde(rename = "set")]
    was_set: bool,
    /// The current version, or `None` if the grant has ended.
    version: Option<u64>,
    reason: Option<String>,
}

pub(super) async fn run(args: SetValueArgs) -> Result<Exit, Failure> {
    let SetValueArgs { name, token, value, version, client, output } = args;
    let client = connectivity::connect(&client).await?;
    let response = match client.set_value(&name, Token(token), version, value.as_bytes()).await {
        // This subcommand takes the value as a positional argument, not as a flag.
        Err(Error::InvalidArgument { field, message }) if field == "value" => {
            return Err(Failure::usage(format!("VALUE: {}", without_field(&field, &message))));
        }
        result => result?,
    };
    let shown = sanitize(&name);
    let json = match response {
        ValueSet::Set { version } => SetValueJson { was_set: true, version: Some(version), reason: None },
        ValueSet::Conflict { version: current } => {
            print_notice(&format!(
                "leasehold: version conflict on {shown}: its value is at version {current}, not {version}"
            ));
            SetValueJson { was_set: false, version: Some(current), reason: None }
        }
        ValueSet::NotHeld { reason } => {
            let text = not_held_text(&client, &name, Some(token), &reason_suffix(reason)).await;
            print_notice(&format!("leasehold: {text}"));
            SetValueJson { was_set: false, version: None, reason: reason.and_then(reason_name) }
        }
    };
    print_result(output.output, &json, || {
        let version = json.version.map_or(String::new(), |version| version.to_string());
        output::print_table(["LOCK", "SET", "VERSION"], [[name, json.was_set.to_string(), version]]);
    })?;
    Ok(if json.was_set { Exit::Ok } else { Exit::Rejected })
}
