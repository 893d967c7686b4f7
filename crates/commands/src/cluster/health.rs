//! `leasehold cluster health`: reports the cluster's health through the exit code.

use std::time::Duration;

use leasehold_client::ClientOptions;
use leasehold_client::clock::Clock;
use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::{OutputArgs, parse_duration};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, Format};

use super::closed_namespaces::ClosedNamespace;
use super::down_nodes;
use crate::health::{CheckError, EndpointCheck, HealthReport, check_one_cluster, fetch_status};

pub(crate) const HELP: &str = "Exit code: 0 if a new lock would be granted now, and after the stated number of failures; \
     75 if a majority can commit, but a node is down, sick, lagging, joining or at its memory limit, a link is \
     broken, a node does not respond at its address in --endpoints, or a restore or an interrupted move has closed a namespace to Redis \
     clients; 69 if the cluster is unreachable or does not serve requests; 65 if a token is required, or the \
     addresses in --endpoints belong to different clusters. Warnings go to stderr and do not affect the exit code. \
     They cover, for example, clock skew and a certificate that expires within a week.";

/// How often a command that waits for the cluster checks it.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub struct HealthArgs {
    /// Wait at most this long for the cluster to become healthy
    #[arg(long, value_parser = parse_duration, value_name = "DUR")]
    wait: Option<Duration>,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) async fn run(args: HealthArgs) -> Result<Exit, Failure> {
    let (options, clock) = (args.connection.client_options(), Clock::system());
    let start = clock.now();
    let (report, endpoints, status) = loop {
        let (compared, fetched) = tokio::join!(check_one_cluster(&options), fetch_status(&options));
        let responses = compared?;
        let (mut report, status) = match fetched {
            Ok(status) => (HealthReport::from_status(&status), Some(status)),
            Err(error) => (HealthReport::unavailable(explain_outage(&options, error).await?), None),
        };
        let mut endpoints = EndpointCheck::default();
        if let Some(status) = status.as_ref().filter(|_| report.exit != Exit::Unavailable) {
            let others = down_nodes::without_down_nodes(&options, status);
            let (checked, mut problems) =
                tokio::join!(EndpointCheck::run(&others, &responses), ClosedNamespace::find_problems(&options, status));
            endpoints = checked?;
            problems.extend_from_slice(&endpoints.problems);
            report = report.with_problems(&problems);
        }
        if report.exit == Exit::Ok || clock.now().since(start) >= args.wait.unwrap_or_default() {
            break (report, endpoints, status.unwrap_or_default());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    endpoints.print_unknown_addresses();
    if !status.advice.is_empty() {
        output::print_notice(&format!("leasehold: warning: {}", status.advice));
    }
    match args.output.output {
        Format::Json => output::print_json(&report)?,
        Format::Table => output::print_output(&format!("{}: {}", report.health, report.reason)),
    };
    if args.output.output == Format::Table {
        for line in down_nodes::probe(&options, &status).await {
            output::print_notice(&format!("leasehold: {line}"));
        }
    }
    Ok(report.exit)
}

/// Returns why the cluster is unavailable, or fails if a retry cannot help.
pub(super) async fn explain_outage(options: &ClientOptions, error: CheckError) -> Result<String, Failure> {
    match error {
        CheckError::Rejected(message) => Err(Failure::new(Exit::Rejected, message)),
        CheckError::NoStatus(error) => match connectivity::diagnose_error(options, error).await {
            Failure { exit: Exit::Unavailable, message, .. } => {
                Ok(message.trim_start_matches("unavailable: ").to_owned())
            }
            failure => Err(failure),
        },
    }
}
