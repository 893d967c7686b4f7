//! `leasehold observe`: prints the leader of an election whenever it changes.

use std::time::Duration;

use leasehold_client::Leader;
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, Format, format_value, print_notice, sanitize};
use leasehold_json::ValueJson;
use serde::Serialize;

use super::not_found::not_held_text;
use super::outage_monitor::OutageMonitor;

/// How long the stream may be idle before the cluster's status is checked. An idle stream is not an error, because the
/// election's leader may never change.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, clap::Args)]
pub struct ObserveArgs {
    /// Election name (the name of its lock)
    name: String,
    /// Exit after printing this many updates (a new leader or a new value)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    events: Option<u64>,
    /// Print the current leader, or "no leader" (JSON: null), and exit
    #[arg(long, conflicts_with = "events")]
    once: bool,
    /// Also print "no leader" (JSON: null) whenever the election has none
    #[arg(long)]
    vacancies: bool,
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
    let election = client.election(&args.name);
    if args.once {
        let leader = election.leader().await?;
        if leader.is_none() && args.output.output == Format::Table {
            print_notice(&format!("leasehold: {}", not_held_text(&client, &args.name, None, "").await));
        }
        print_leader(&args, leader.as_ref())?;
        return Ok(Exit::Ok);
    }
    let mut leaders = election.watch_leader();
    let mut left = args.events;
    let mut monitor = OutageMonitor::new(&args.client.connection, IDLE_TIMEOUT);
    while left != Some(0) {
        let Some(leader) = monitor.wait_for_item(leaders.next()).await? else { break };
        let leader = leader?;
        if leader.is_none() && !args.vacancies {
            continue;
        }
        if !print_leader(&args, leader.as_ref())? {
            break;
        }
        left = left.map(|left| left - 1);
    }
    Ok(Exit::Ok)
}

/// Returns whether stdout still has a reader.
fn print_leader(args: &ObserveArgs, leader: Option<&Leader>) -> Result<bool, Failure> {
    match (args.output.output, leader) {
        (Format::Json, _) => output::print_json(&leader.map(|leader| leader_json(&args.name, leader))),
        (Format::Table, Some(leader)) => Ok(output::print_output(&leader_line(&args.name, leader))),
        (Format::Table, None) => Ok(output::print_output(&format!("{}  no leader", sanitize(&args.name)))),
    }
}

fn leader_json<'a>(name: &'a str, leader: &'a Leader) -> LeaderJson<'a> {
    let Leader { token, owner, lease, metadata, value, version, .. } = leader;
    let (token, value) = (token.to_string(), value.as_slice().into());
    LeaderJson { name, token, owner, lease: lease.as_str(), metadata, version: *version, value }
}

fn leader_line(name: &str, leader: &Leader) -> String {
    let Leader { token, owner, value, version, .. } = leader;
    let (name, owner, value) = (sanitize(name), sanitize(owner), sanitize(&format_value(value)));
    format!("{name}  leader {owner}  token {token}  version {version}  {value}").trim_end().to_owned()
}
