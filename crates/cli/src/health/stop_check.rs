//! Decides whether a node can stop without a loss of quorum.

use leasehold_client::{ClientOptions, StatusResponse};

use super::quorum::{self, Quorum};
use super::stop_queue::{QueueError, StopQueue, StoppingNodes};
use super::{CheckError, fetch_status};

/// A node without a leader cannot use the stop queue. It skips the queue only after this many checks, because another
/// node's stop may have caused an election.
const LEADERLESS_CHECKS_MIN: u32 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Safe,
    /// The quorum needs the node until another one recovers.
    NeededForQuorum,
    /// The quorum needs the node, but all running voters are waiting to stop.
    AllStopping,
    /// The cluster has fewer than three nodes.
    ClusterTooSmall,
    Unavailable,
}

/// The checks of one `can-stop` command.
pub struct StopCheck {
    options: ClientOptions,
    node: Option<u64>,
    reserves: bool,
    queue: StopQueue,
    /// Why the cluster does not let this client use the queue. It must still be possible to restart its nodes.
    pub queue_rejection: Option<String>,
    /// Consecutive checks in which the responding node had no leader.
    leaderless_checks: u32,
}

impl StopCheck {
    /// `node` defaults to the node that responds. With `reserves`, later checks count an approval by this one.
    pub fn new(options: ClientOptions, node: Option<u64>, reserves: bool) -> Self {
        let queue = StopQueue::new(&options);
        Self { options, node, reserves, queue, queue_rejection: None, leaderless_checks: 0 }
    }

    /// Checks once, and returns the verdict with its reason.
    pub async fn run(&mut self) -> Result<(Verdict, String), CheckError> {
        let unavailable = |reason| Ok((Verdict::Unavailable, format!("unavailable: {reason}")));
        let status = fetch_status(&self.options).await?;
        let node = *self.node.get_or_insert(status.node_id);
        let alone = check_can_stop(&status, node, &StoppingNodes::default())?;
        let is_claim = alone.0 == Verdict::Safe;
        self.leaderless_checks = if status.leader.is_none() { self.leaderless_checks + 1 } else { 0 };
        let is_voter = status.nodes.iter().any(|member| member.id == node && member.catching_up.is_none());
        // The quorum already does without such a node, so other stops cannot change the verdict.
        let is_cut_off = status.leader.is_none() && (node == status.node_id || !is_voter);
        if is_cut_off && is_claim && is_voter && self.reserves && self.leaderless_checks < LEADERLESS_CHECKS_MIN {
            return unavailable(quorum::outage_reason(&status));
        }
        if is_cut_off || !(is_claim || self.reserves && alone.0 == Verdict::NeededForQuorum) {
            return Ok(alone);
        }
        let stopping = match self.update_queue(node, is_claim).await {
            Ok(stopping) => stopping,
            Err(_) if !is_claim || !is_voter => return Ok(alone),
            Err(reason) => return unavailable(format!("cannot check whether other nodes are about to stop: {reason}")),
        };
        // Read the status after the queue, so that a node that stops in between shows up in at least one of them.
        let checked = check_can_stop(&fetch_status(&self.options).await?, node, &stopping)?;
        Ok(if checked.0 == Verdict::Safe && !is_claim { alone } else { checked })
    }

    /// Gives up the position in the queue. Call this unless the stop was approved.
    pub async fn leave(&mut self) {
        self.queue.leave().await;
    }

    async fn update_queue(&mut self, node: u64, is_claim: bool) -> Result<StoppingNodes, String> {
        if self.reserves {
            let entered = self.queue.enter(node, is_claim).await;
            self.tolerate_rejection(entered)?;
        }
        let read = self.queue.read().await;
        self.tolerate_rejection(read)
    }

    fn tolerate_rejection<T: Default>(&mut self, result: Result<T, QueueError>) -> Result<T, String> {
        result.or_else(|error| match error {
            QueueError::Rejected(reason) => {
                self.queue_rejection = Some(reason);
                Ok(T::default())
            }
            QueueError::Unavailable(reason) => Err(reason),
        })
    }
}

fn check_can_stop(
    status: &StatusResponse,
    node: u64,
    stopping: &StoppingNodes,
) -> Result<(Verdict, String), CheckError> {
    let member = status.nodes.iter().find(|member| member.id == node);
    if member.is_some_and(|member| member.catching_up.is_some()) {
        return Ok((Verdict::Safe, format!("node {node} can stop: it is not a voter yet")));
    }
    let Some(quorum) = Quorum::from_status(status) else {
        return Ok((Verdict::Unavailable, format!("unavailable: {}", quorum::outage_reason(status))));
    };
    let Some(member) = member else {
        let message = format!("the cluster has no node {node}: `leasehold cluster status` lists its nodes");
        return Err(CheckError::Rejected(message));
    };
    let ahead = status.nodes.iter().filter(|other| other.up && other.id != node).map(|other| other.id);
    let ahead: Vec<u64> = ahead.filter(|id| stopping.claimed_ahead.contains(id)).collect();
    let spare = quorum.health(member).failures_tolerated_after_stop;
    // The responding node may be the only one that cannot reach it.
    let is_down = !member.up && status.nodes.iter().flat_map(|other| &other.round_trips).all(|to| to.node != node);
    let mut running_voters = status.nodes.iter().filter(|other| other.up && other.catching_up.is_none());
    if is_down && ahead.is_empty() || spare.is_some_and(|spare| ahead.len() <= spare as usize) {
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
        let claimed_ahead = queue.iter().copied().take_while(|id| *id != 2).collect();
        check_can_stop(
            &quorum::status_fixture(applied, failures_tolerated),
            2,
            &StoppingNodes { claimed_ahead, all: queue.to_vec() },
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
        assert_eq!(verdict(&[9, 1, 9], Some(0), &[1, 2]), NeededForQuorum, "node 1 was approved before node 2 lagged");
        assert_eq!(verdict(&[9, 0, 9], Some(0), &[1, 2]), NeededForQuorum, "node 2 may only be paused");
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
            let stopping = StoppingNodes { claimed_ahead: ahead.into_iter().collect(), all: Vec::new() };
            assert_eq!(check_can_stop(&status, node, &stopping).unwrap().0, expected, "node {node} after {ahead:?}");
        }
    }
}
