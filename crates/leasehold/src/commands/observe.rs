//! `leasehold observe`: prints the leader of an election whenever it changes.

use std::time::Duration;

use leasehold_cli::args::{ClientArgs, OutputArgs};
use leasehold_cli::connectivity;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, Format, format_value, sanitize};
use leasehold_client::Leader;
use leasehold_json::ValueJson;
use serde::Serialize;

use super::outage_monitor::OutageMonitor;

/// How long the stream may be idle before the cluster's status is checked. An idle stream is not an error, because the
/// election's leader may never change.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, clap::Args)]
pub(crate) struct ObserveArgs {
    /// Election name (the name of its lock)
    name: String,
    /// Exit after printing this many updates (a new leader or a new value)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    events: Option<u64>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct LeaderJson<'a> {
    name: &'a str,
    token: String,
    owner: &'a str,
    lease: &'a str,
    metadata: &'a str,
    version: u64,
    #[serde(flatten)]
    value: ValueJson,
}

pub(super) async fn run(args: ObserveArgs) -> Result<Exit, Failure> {
    let client = connectivity::connect(&args.client).await?;
    let mut leaders = client.election(&args.name).observe();
    let mut left = args.events;
    let mut monitor = OutageMonitor::new(&args.client.connection, IDLE_TIMEOUT);
    while left != Some(0) {
        let Some(leader) = monitor.wait_for_item(leaders.next()).await? else { break };
        let leader = leader?;
        let has_reader = match args.output.output {
            Format::Json => output::print_json(&leader_json(&args.name, &leader))?,
            Format::Table => output::print_output(&leader_line(&args.name, &leader)),
        };
        if !has_reader {
            break;
        }
        left = left.map(|left| left - 1);
    }
    Ok(Exit::Ok)
}

fn leader_json<'a>(name: &'a str, leader: &'a Leader) -> LeaderJson<'a> {
    let Leader { token, owner, lease, metadata, value, version } = leader;
    let (token, value) = (token.to_string(), value.as_slice().into());
    LeaderJson { name, token, owner, lease: lease.as_str(), metadata, version: *version, value }
}

fn leader_line(name: &str, leader: &Leader) -> String {
    let Leader { token, owner, value, version, .. } = leader;
    let (name, owner, value) = (sanitize(name), sanitize(owner), sanitize(&format_value(value)));
    format!("{name}  leader {owner}  token {token}  version {version}  {value}").trim_end().to_owned()
}
