//! `leasehold cluster shorten-grace-period`: lets a restored cluster grant locks sooner.

use std::time::Duration;

use leasehold_client::clock::Clock;
use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::args::{OutputArgs, parse_duration};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, format_duration_ms};
use serde::Serialize;

use super::cluster::health::POLL_INTERVAL;
use super::{diagnose, print_result};

#[derive(Debug, clap::Args)]
pub struct ShortenGracePeriodArgs {
    /// The longest TTL of the lost cluster's locks, counted from the restore; 0s if all their holders are stopped
    #[arg(value_parser = parse_duration, value_name = "DUR")]
    length: Duration,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct GracePeriodJson {
    remaining_ms: u64,
}

pub(super) async fn run(args: ShortenGracePeriodArgs) -> Result<Exit, Failure> {
    let options = args.connection.client_options();
    let (clock, wait) = (Clock::system(), args.connection.explicit_timeout().unwrap_or_default());
    let start = clock.now();
    // Right after a restore, the nodes may not have found each other yet.
    let remaining = loop {
        match diagnose(&options, leasehold_client::shorten_grace_period(&options, args.length).await).await {
            Err(Failure { exit: Exit::Unavailable, .. }) if clock.now().since(start) < wait => {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            result => break result?,
        }
    };
    let remaining = remaining.ok_or_else(|| {
        let problem = "this cluster was not restored, so it has no grace period: check --endpoints";
        Failure::new(Exit::Rejected, problem)
    })?;
    let remaining_ms = u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX);
    let text = match remaining_ms {
        0 => "the grace period is over: the cluster grants locks once all its nodes have joined".to_owned(),
        _ => format!("the grace period ends in {}", format_duration_ms(remaining_ms)),
    };
    print_result(args.output.output, &GracePeriodJson { remaining_ms }, || {
        output::print_output(&text);
    })?;
    Ok(Exit::Ok)
}
