//! `leasehold cluster can-stop`: checks whether a node can stop without a loss of quorum.
//!
//! The Helm chart runs this command as a `preStop` hook. Kubernetes ignores the exit code and stops the node once the
//! command exits, so `--wait` must outlast brief disruptions, but give up early if waiting cannot help.

use std::time::Duration;

use leasehold_client::clock::Clock;
use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::args::{OutputArgs, parse_duration};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, Format};
use serde::Serialize;

use super::health::{POLL_INTERVAL, explain_outage};
use crate::health::{EXIT_TEMPFAIL, RESERVATION_TTL, StopCheck, Verdict, check_one_cluster};

pub(crate) const HELP: &str = "Exit code: 0 if the node can stop; 75 if the quorum needs it, or the other nodes do \
     not respond at their addresses in --endpoints; 69 if the cluster is unreachable or has no quorum, or if other \
     stops cannot be ruled out; 65 if the node is unknown, a token is required, or the addresses in \
     --endpoints belong to different clusters.\n\nWith --wait, \
     concurrent commands take turns through the lock \"stopping\" \
     in the namespace \"leasehold\": stop the node within 15s. The wait fails at once in a cluster of fewer than \
     three nodes, and after 20s in which there is no quorum or all remaining nodes are waiting to stop.";

/// How long to keep waiting while there is no quorum or all nodes are stopping. This is long enough for an election to
/// finish, and for the stop queue entries of restarted nodes to expire.
const STALL_TIMEOUT: Duration = RESERVATION_TTL.saturating_add(Duration::from_secs(5));

#[derive(Debug, clap::Args)]
pub struct CanStopArgs {
    /// Node id (default: the node at --endpoints, which must then be a single address)
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    node: Option<u64>,
    /// Wait at most this long until the node can stop
    #[arg(long, value_parser = parse_duration, value_name = "DUR")]
    wait: Option<Duration>,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct CanStopJson<'a> {
    can_stop: bool,
    reason: &'a str,
}

pub(crate) async fn run(args: CanStopArgs) -> Result<Exit, Failure> {
    let options = args.connection.client_options();
    if args.node.is_none() && options.endpoints.len() > 1 {
        return Err(Failure::usage("NODE is required with several endpoints: pass a node id, or a single endpoint"));
    }
    let (wait, clock) = (args.wait.unwrap_or_default(), Clock::system());
    let mut check = StopCheck::new(options.clone(), args.node, !wait.is_zero());
    let (start, mut stalled_since, mut printed) = (clock.now(), None, String::new());
    let mut is_first_check = true;
    let responses = check_one_cluster(&options).await?;
    Box::pin(check.probe_endpoints(&responses)).await?;
    let (verdict, reason) = loop {
        let (verdict, reason) = match Box::pin(check.run()).await {
            Ok(checked) => checked,
            Err(error) => (Verdict::Unavailable, format!("unavailable: {}", explain_outage(&options, error).await?)),
        };
        let now = clock.now();
        let is_stalled = matches!(verdict, Verdict::AllStopping | Verdict::Unavailable | Verdict::ClusterTooSmall);
        stalled_since = is_stalled.then(|| stalled_since.unwrap_or(now));
        // If the cluster has shrunk during the wait, this node may be the next to be removed.
        if verdict == Verdict::Safe
            || verdict == Verdict::ClusterTooSmall && is_first_check
            || stalled_since.is_some_and(|since| now.since(since) >= STALL_TIMEOUT)
        {
            break (verdict, reason);
        }
        if now.since(start) >= wait {
            // Leave the queue. Otherwise two retrying scripts would block each other with the entries of their failed
            // attempts.
            check.leave().await;
            break (verdict, reason);
        }
        if reason != printed {
            output::print_notice(&format!("leasehold: waiting: {reason}"));
            printed = reason;
        }
        is_first_check = false;
        tokio::time::sleep(POLL_INTERVAL).await;
        // Trying the addresses can take seconds, so it comes before a check, and never after an approval.
        // An address that was down until now may belong to another cluster, which must not approve the stop.
        let responses = check_one_cluster(&options).await?;
        if check.only_reachable_node().is_some() {
            Box::pin(check.probe_endpoints(&responses)).await?;
        }
    };
    let endpoints = check.endpoints();
    endpoints.print_unknown_addresses();
    // If clients reach only this node, the reason already lists the problems.
    if check.only_reachable_node().is_none() {
        for problem in &endpoints.problems {
            output::print_notice(&format!("leasehold: {problem}"));
        }
    }
    match args.output.output {
        Format::Json => output::print_json(&CanStopJson { can_stop: verdict == Verdict::Safe, reason: &reason })?,
        Format::Table => output::print_output(&reason),
    };
    Ok(match verdict {
        Verdict::Safe => Exit::Ok,
        Verdict::NeededForQuorum | Verdict::AllStopping | Verdict::ClusterTooSmall => EXIT_TEMPFAIL,
        Verdict::Unavailable => Exit::Unavailable,
    })
}
