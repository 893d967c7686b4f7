//! `leasehold renew`: renews a lease or a session once.

use std::time::Duration;

use leasehold_cli::args::{ClientArgs, OutputArgs, parse_nonzero_duration};
use leasehold_cli::connectivity;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, Format, printable};
use leasehold_client::{Client, LeaseId, Renewed};
use serde::Serialize;

use super::lock_format::loss_text;
use super::{reason_suffix, to_millis};

#[derive(Debug, clap::Args)]
pub(crate) struct RenewArgs {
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
    match client.renew(&lease, args.ttl).await? {
        Renewed::Alive { ttl } => {
            match args.output.output {
                Format::Json => {
                    output::print_json(&RenewJson { lease: lease.as_str(), ttl_ms: to_millis(ttl) })?;
                }
                Format::Table => {
                    output::print_table(["LEASE", "TTL"], [[lease.to_string(), output::format_duration(ttl)]])
                }
            }
            Ok(Exit::Ok)
        }
        Renewed::Ended { reason: None } if lease.as_str().parse::<u64>().is_ok() => {
            let advice = "if this is a fencing token, put the lock name before it";
            Err(Failure::new(Exit::Rejected, format!("unknown lease {lease}: {advice}")))
        }
        Renewed::Ended { reason: None } => {
            Err(Failure::new(Exit::Rejected, format!("unknown lease {lease}: it has ended or never existed")))
        }
        Renewed::Ended { reason } => {
            Err(Failure::new(Exit::Rejected, format!("lease {lease} has ended{}", reason_suffix(reason))))
        }
    }
}

/// Looks up the lease of the grant with this token.
async fn lease_of(client: &Client, name: &str, token: &str) -> Result<LeaseId, Failure> {
    let number: u64 = token.trim().parse().map_err(|_| {
        Failure::usage(format!("TOKEN: {token:?} is not a number: use the fencing token printed by `acquire`"))
    })?;
    let lock = client.get(name).await?;
    match lock.holders.iter().find(|holder| holder.token == number) {
        Some(holder) => Ok(LeaseId(holder.lease.clone())),
        None => {
            let lost = lock.loss.as_ref().filter(|loss| loss.token == number).map(loss_text);
            let loss_suffix = lost.map_or(String::new(), |lost| format!("; {lost}"));
            Err(Failure::new(
                Exit::Rejected,
                format!("{} is not held with token {number}{loss_suffix}", printable(name)),
            ))
        }
    }
}
