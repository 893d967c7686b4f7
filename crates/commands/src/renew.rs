//! `leasehold renew`: renews a lease or a session once.

use std::time::Duration;

use leasehold_client::{Client, LeaseId, Renewed};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::{OutputArgs, parse_nonzero_duration};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output;
use serde::Serialize;

use super::lock_format::loss_text;
use super::not_found::not_held_text;
use super::{invalid_token_failure, print_result, reason_suffix, to_millis};

#[derive(Debug, clap::Args)]
pub struct RenewArgs {
    /// Lease id as printed by acquire, a session id, or a lock name and its fencing token
    #[arg(required = true, num_args = 1..=2, value_names = ["LEASE", "TOKEN"])]
    held: Vec<String>,
    /// New TTL, starting now (default: the current TTL)
    #[arg(long, value_parser = parse_nonzero_duration, value_name = "DUR")]
    ttl: Option<Duration>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct RenewJson<'a> {
    lease: &'a str,
    ttl_ms: u64,
}

pub(super) async fn run(args: RenewArgs) -> Result<Exit, Failure> {
    let client = connectivity::connect(&args.client).await?;
    let lease = match args.held.as_slice() {
        [name, token] => lease_of(&client, name, token).await?,
        held => LeaseId(held.concat()),
    };
    let message = match client.renew(&lease, args.ttl).await? {
        Renewed::Alive { ttl } => {
            let json = RenewJson { lease: lease.as_str(), ttl_ms: to_millis(ttl) };
            let row = [lease.to_string(), output::format_duration(ttl)];
            print_result(args.output.output, &json, || output::print_table(["LEASE", "TTL"], [row]))?;
            return Ok(Exit::Ok);
        }
        Renewed::Ended { reason: None } if lease.as_str().parse::<u64>().is_ok() => {
            format!("unknown lease {lease}: if this is a fencing token, put the lock name before it")
        }
        Renewed::Ended { reason: None } => format!("unknown lease {lease}: it has ended or never existed"),
        Renewed::Ended { reason } => format!("lease {lease} has ended{}", reason_suffix(reason)),
    };
    Err(Failure::new(Exit::Rejected, message))
}

/// Looks up the lease of the grant with this token.
async fn lease_of(client: &Client, name: &str, token: &str) -> Result<LeaseId, Failure> {
    let number: u64 = token.trim().parse().map_err(|_| invalid_token_failure(token))?;
    let lock = client.get(name).await?;
    if let Some(holder) = lock.holders.iter().find(|holder| holder.token == number) {
        return Ok(LeaseId(holder.lease.clone()));
    }
    let lost = lock.loss.as_ref().filter(|loss| loss.token == number).map(loss_text);
    let loss_suffix = lost.map_or(String::new(), |lost| format!("; {lost}"));
    Err(Failure::new(Exit::Rejected, not_held_text(client, name, Some(number), &loss_suffix).await))
}
