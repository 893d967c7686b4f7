//! `leasehold cluster can-stop`: checks whether a node can stop without a loss of quorum.
//!
//! The Helm chart runs this command as a `preStop` hook. Kubernetes ignores the exit code and stops the node once the
//! command exits, so `--wait` must outlast brief disruptions, but give up early if waiting cannot help.

use std::time::Duration;

use leasehold_cli::args::{ConnectionArgs, OutputArgs, parse_duration};
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, Format};
use leasehold_client::clock::Clock;
use leasehold_client::{ClientOptions, StatusResponse};
use serde::Serialize;

use super::quorum::{self, EXIT_TEMPFAIL, POLL_INTERVAL, Quorum};
use super::stop_queue::{self, StopQueueEntry, StoppingNodes};

pub(crate) const HELP: &str = "Exit code: 0 if the node can stop; 75 if the quorum needs it; 69 if the cluster is \
     unreachable or has no quorum; 65 if the node is unknown or a token is required.\n\nWith --wait, concurrent \
     commands take turns through the lock \"stopping\" in the namespace \"leasehold\": stop the node within 15s. The \
     wait fails at once in a cluster of fewer than three nodes, and after 20s in which there is no quorum or all \
     remaining nodes are waiting to stop.";

/// How long to keep waiting while there is no quorum or all nodes are stopping. This is long enough for an election to
/// finish, and for the stop queue entries of restarted nodes to expire.
const STALL_TIMEOUT: Duration = stop_queue::TTL.saturating_add(Duration::from_secs(5));
/// A node without a leader cannot read the stop queue. It skips the queue only after this many checks, because another
/// node's stop may have caused an election.
const LEADERLESS_CHECKS_MIN: u32 = 6;

#[derive(Debug, clap::Args)]
pub(crate) struct CanStopArgs {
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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Safe,
    /// The quorum needs the node until another one recovers.
    NeededForQuorum,
    /// The quorum needs the node, but all running voters are waiting to stop.
    AllStopping,
    /// The cluster has fewer than three nodes.
    ClusterTooSmall,
    Unavailable,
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
    let queue_entry = (!wait.is_zero()).then(|| StopQueueEntry::new(&options));
    let mut check = StopCheck { options, node: args.node, queue_entry, has_warned: false, leaderless_checks: 0 };
    let (start, mut stalled_since, mut printed) = (clock.now(), None, String::new());
    let (verdict, reason) = loop {
        let (verdict, reason) = check.run().await?;
        let now = clock.now();
        let is_stalled = matches!(verdict, Verdict::AllStopping | Verdict::Unavailable);
        stalled_since = is_stalled.then(|| stalled_since.unwrap_or(now));
        if matches!(verdict, Verdict::Safe | Verdict::ClusterTooSmall)
            || stalled_since.is_some_and(|since| now.since(since) >= STALL_TIMEOUT)
        {
            break (verdict, reason);
        }
        if now.since(start) >= wait {
            // Leave the queue. Otherwise two retrying scripts would block each other with the entries of their failed
            // attempts.
            if let Some(queue_entry) = &check.queue_entry {
                queue_entry.leave().await;
            }
            break (verdict, reason);
        }
        if reason != printed {
            output::print_notice(&format!("leasehold: waiting: {reason}"));
            printed = reason;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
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

struct StopCheck {
    options: ClientOptions,
    node: Option<u64>,
    queue_entry: Option<StopQueueEntry>,
    has_warned: bool,
    /// Consecutive checks in which the responding node had no leader.
    leaderless_checks: u32,
}

impl StopCheck {
    async fn run(&mut self) -> Result<(Verdict, String), Failure> {
        let unavailable = |reason| Ok((Verdict::Unavailable, format!("unavailable: {reason}")));
        let status = match quorum::fetch_status(&self.options).await? {
            Ok(status) => status,
            Err(reason) => return unavailable(reason),
        };
        let node = *self.node.get_or_insert(status.node_id);
        let (verdict, reason) = check_can_stop(&status, node, &StoppingNodes::default())?;
        self.leaderless_checks = if status.leader.is_none() { self.leaderless_checks + 1 } else { 0 };
        let is_voter = status.nodes.iter().any(|member| member.id == node && member.catching_up.is_none());
        let may_reach_queue =
            self.queue_entry.is_some() && (1..LEADERLESS_CHECKS_MIN).contains(&self.leaderless_checks);
        if verdict == Verdict::Safe && is_voter && may_reach_queue {
            return unavailable(quorum::outage_reason(&status));
        }
        let (Some(queue), Verdict::Safe | Verdict::NeededForQuorum, Some(_)) =
            (&mut self.queue_entry, verdict, status.leader)
        else {
            return Ok((verdict, reason));
        };
        // A cluster that rejects new locks, for example at a limit, must still be able to restart its nodes.
        let stopping = queue.update(node).await.unwrap_or_else(|error| {
            if !std::mem::replace(&mut self.has_warned, true) {
                output::print_notice(&format!(
                    "leasehold: cannot check whether other nodes are about to stop: {error}"
                ));
            }
            StoppingNodes::default()
        });
        // Read the status after the queue, so that a node that stops in between shows up in at least one of them.
        match quorum::fetch_status(&self.options).await? {
            Ok(status) => check_can_stop(&status, node, &stopping),
            Err(reason) => unavailable(reason),
        }
    }
}

fn check_can_stop(status: &StatusResponse, node: u64, stopping: &StoppingNodes) -> Result<(Verdict, String), Failure> {
    let member = status.nodes.iter().find(|member| member.id == node);
    if member.is_some_and(|member| member.catching_up.is_some()) {
        return Ok((Verdict::Safe, format!("node {node} can stop: it is not a voter yet")));
    }
    let Some(quorum) = Quorum::from_status(status) else {
        return Ok((Verdict::Unavailable, format!("unavailable: {}", quorum::outage_reason(status))));
    };
    let Some(member) = member else {
        let message = format!("the cluster has no node {node}: `leasehold cluster status` lists its nodes");
        return Err(Failure::new(Exit::Rejected, message));
    };
    let spare_after_stop = |member| quorum.health(member).failures_tolerated_after_stop;
    // A node that the quorum needs stays in the queue, and must not keep a sick node from stopping.
    let ahead = status.nodes.iter().filter(|other| other.up && other.id != node && spare_after_stop(*other).is_some());
    let ahead: Vec<u64> = ahead.map(|other| other.id).filter(|id| stopping.queued_ahead.contains(id)).collect();
    // The responding node may be the only one that cannot reach it.
    let is_down = !member.up && status.nodes.iter().flat_map(|other| &other.round_trips).all(|to| to.node != node);
    let mut running_voters = status.nodes.iter().filter(|other| other.up && other.catching_up.is_none());
    if is_down || spare_after_stop(member).is_some_and(|spare| ahead.len() <= spare as usize) {
        return Ok((Verdict::Safe, format!("node {node} can stop: the other nodes form a quorum")));
    }
    let (verdict, cause) = if status.nodes.len() < 3 {
        (Verdict::ClusterTooSmall, "the cluster has fewer than three nodes".to_owned())
    } else if running_voters.all(|voter| stopping.all.contains(&voter.id)) {
        (Verdict::AllStopping, "all remaining nodes are about to stop".to_owned())
    } else {
        let mut causes = quorum.problems();
        causes.extend(ahead.iter().map(|id| format!("node {id} is about to stop")));
        (Verdict::NeededForQuorum, causes.join("; "))
    };
    Ok((verdict, format!("node {node} cannot stop without a loss of quorum: {cause}")))
}

#[cfg(test)]
mod tests {
    use super::Verdict::{AllStopping, ClusterTooSmall, NeededForQuorum, Safe, Unavailable};
    use super::*;

    /// Returns the verdict for node 2. `queue` lists the stopping nodes in queue order.
    fn verdict(applied: &[u64], failures_tolerated: Option<u32>, queue: &[u64]) -> Verdict {
        let queued_ahead = queue.iter().copied().take_while(|id| *id != 2).collect();
        check_can_stop(
            &quorum::status_fixture(applied, failures_tolerated),
            2,
            &StoppingNodes { queued_ahead, all: queue.to_vec() },
        )
        .unwrap()
        .0
    }

    #[test]
    fn node_can_stop_if_other_nodes_form_quorum() {
        assert_eq!(verdict(&[9, 9, 9], Some(1), &[]), Safe);
        assert_eq!(verdict(&[9, 9, 0], Some(0), &[]), NeededForQuorum);
        assert_eq!(verdict(&[9, 9, 1], Some(0), &[]), NeededForQuorum);
        assert_eq!(verdict(&[9, 1, 9], Some(0), &[]), Safe, "node 2 is the lagging node");
        assert_eq!(verdict(&[9, 0, 9], Some(0), &[]), Safe);
        assert_eq!(verdict(&[9, 9, 9, 9, 0], Some(1), &[]), Safe);
        assert_eq!(verdict(&[9, 9], Some(0), &[]), ClusterTooSmall);
        assert_eq!(verdict(&[0, 9, 0], None, &[]), Unavailable);
    }

    #[test]
    fn nodes_queued_earlier_count_as_stopped() {
        assert_eq!(verdict(&[9, 9, 9], Some(1), &[2, 1, 3]), Safe);
        assert_eq!(verdict(&[9, 9, 9], Some(1), &[1, 2]), NeededForQuorum);
        assert_eq!(verdict(&[9, 9, 9, 9, 9], Some(2), &[1, 2]), Safe);
        assert_eq!(verdict(&[0, 9, 9, 9, 9], Some(1), &[1, 2]), Safe, "node 1 counts once");
        assert_eq!(verdict(&[0, 9, 9], Some(0), &[2, 3]), AllStopping);
        assert_eq!(verdict(&[9, 1, 9], Some(0), &[1, 2]), Safe, "node 1 waits for node 2");
        assert_eq!(verdict(&[9, 9, 1], Some(0), &[1, 2]), NeededForQuorum, "node 3 may catch up");
    }

    #[test]
    fn only_one_end_of_broken_link_can_stop() {
        let mut status = quorum::status_fixture(&[9, 9, 9], Some(0));
        for (node, failures_tolerated_after_stop) in status.nodes.iter_mut().zip([None, Some(0), Some(0)]) {
            node.health = Some(leasehold_client::NodeHealth { failures_tolerated_after_stop, problem: String::new() });
        }
        // The responding node has no leader itself.
        status.leader = None;
        status.nodes[0].set_role(leasehold_client::Role::Leader);
        for (node, ahead, expected) in
            [(1, None, NeededForQuorum), (2, None, Safe), (3, None, Safe), (3, Some(2), NeededForQuorum)]
        {
            let stopping = StoppingNodes { queued_ahead: ahead.into_iter().collect(), all: Vec::new() };
            assert_eq!(check_can_stop(&status, node, &stopping).unwrap().0, expected, "node {node} after {ahead:?}");
        }
    }
}
