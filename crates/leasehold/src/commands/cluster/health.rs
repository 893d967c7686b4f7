//! `leasehold cluster health`: reports the cluster's health through the exit code.

use std::time::Duration;

use leasehold_cli::args::{ConnectionArgs, OutputArgs, parse_duration};
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, Format};
use leasehold_client::StatusResponse;
use leasehold_client::clock::Clock;
use serde::Serialize;

use super::failure_tolerance_text;
use super::quorum::{self, EXIT_TEMPFAIL, POLL_INTERVAL, Quorum};

pub(crate) const HELP: &str = "Exit code: 0 if every node is healthy; 75 if the cluster serves requests, but a node is down, \
     lagging or joining, a disk hangs or a link is broken; 69 if it is unreachable or does not serve requests; 65 if a \
     token is required.";

#[derive(Debug, clap::Args)]
pub(crate) struct HealthArgs {
    /// Wait at most this long for the cluster to become healthy
    #[arg(long, value_parser = parse_duration, value_name = "DUR")]
    wait: Option<Duration>,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The result of a health check, which is also the JSON output.
#[derive(Debug, Serialize)]
struct HealthReport {
    health: &'static str,
    reason: String,
    #[serde(skip)]
    exit: Exit,
}

pub(crate) async fn run(args: HealthArgs) -> Result<Exit, Failure> {
    let (options, clock) = (args.connection.client_options(), Clock::system());
    let start = clock.now();
    let report = loop {
        let report = match quorum::fetch_status(&options).await? {
            Ok(status) => HealthReport::from_status(&status),
            Err(reason) => HealthReport::unavailable(reason),
        };
        if report.exit == Exit::Ok || clock.now().since(start) >= args.wait.unwrap_or_default() {
            break report;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    match args.output.output {
        Format::Json => output::print_json(&report)?,
        Format::Table => output::print_output(&format!("{}: {}", report.health, report.reason)),
    };
    Ok(report.exit)
}

impl HealthReport {
    fn from_status(status: &StatusResponse) -> Self {
        // If only the responding node has no leader, its reason is not the cluster's.
        let Some(quorum) = Quorum::from_status(status).filter(|_| status.trouble.is_empty() || status.leader.is_none())
        else {
            return Self::unavailable(quorum::outage_reason(status));
        };
        let tolerance = failure_tolerance_text(quorum.failures_tolerated, &status.nodes);
        let mut problems = quorum.problems();
        if problems.is_empty() {
            return Self { health: "healthy", reason: format!("the cluster {tolerance}"), exit: Exit::Ok };
        }
        problems.push(format!("the cluster {tolerance}"));
        Self { health: "degraded", reason: problems.join("; "), exit: EXIT_TEMPFAIL }
    }

    fn unavailable(reason: String) -> Self {
        Self { health: "unavailable", reason, exit: Exit::Unavailable }
    }
}
