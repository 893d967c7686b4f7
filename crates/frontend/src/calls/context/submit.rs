//! The subset of the node's interface that background tasks use, so that they can be tested without a node.

use leasehold_consensus::{Node, Sender, SubmitError, SubmitOutcome};
use leasehold_state_machine::{Operation, Outcome, RenewOutcome};
use tokio::time::Instant;

pub(crate) type SubmitResult = Result<Outcome, SubmitError>;
/// The result of [`Node::submit_as`], whose outcome may be ambiguous.
pub(crate) type SubmitReply = Result<SubmitOutcome, SubmitError>;

pub(crate) trait Submit: Clone + Send + Sync + 'static {
    /// See [`Node::submit_as`].
    fn submit(
        &self,
        sender: Sender,
        operation: Operation,
        deadline: Instant,
    ) -> impl Future<Output = SubmitResult> + Send;
}

impl Submit for Node {
    async fn submit(&self, sender: Sender, operation: Operation, deadline: Instant) -> SubmitResult {
        let is_settled = |lease: &RenewOutcome| matches!(lease, RenewOutcome::Alive { .. } | RenewOutcome::Gone { .. });
        match self.submit_as(sender, operation, deadline).await? {
            // A lease that has ended is gone regardless of what an earlier attempt did. It must not fail the whole
            // batch.
            SubmitOutcome::Ambiguous(Outcome::Renewed(leases)) if leases.iter().all(is_settled) => {
                Ok(Outcome::Renewed(leases))
            }
            submitted => submitted.into_certain(),
        }
    }
}
