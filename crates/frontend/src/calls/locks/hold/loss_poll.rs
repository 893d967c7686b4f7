//! Reports the loss of a hold between two renewals, without a log entry (RULES.md, M143).

use leasehold_proto::v1::hold_response::State;
use leasehold_state_machine::{EndHold, FencingToken, LeaseId, Operation, RequestId, RequestView, Role, StateMachine};

use super::lost_state;
use crate::auth::ClientContext;
use crate::calls::context::CallTiming;
use crate::calls::locks::admission::check_may_end;
use crate::calls::locks::hold_subscribers::{HoldUpdate, SubscriptionKey};
use crate::calls::locks::{LockCalls, WaitRoom};
use crate::error::{CallError, CallResult};
use crate::quota::WaitNeed;
use crate::validate;

/// Names the grant of a hold.
#[derive(Clone, Copy)]
pub(crate) struct LossPoll {
    pub(crate) request: RequestId,
    token: FencingToken,
}

impl LossPoll {
    pub(crate) fn new(id: &str, token: u64) -> CallResult<Self> {
        if token == 0 {
            return Err(CallError::invalid("token", "is required: the fencing token of the hold's first lock"));
        }
        Ok(Self { request: validate::hold_id(id)?, token: FencingToken(token) })
    }

    /// Returns the lease while the hold has its grant. Whoever may release the hold may also learn that.
    fn lease(self, state: &StateMachine, client: &ClientContext) -> CallResult<Option<LeaseId>> {
        check_may_end(state, self.request, client)?;
        let release = Operation::EndHold(EndHold { request: self.request, exit_status: None, token: None });
        let principal = client.principal.as_ref();
        state.check_submission(principal, &release).map_err(|reason| client.denial_error(state, reason))?;
        let RequestView::Granted { grant, .. } = state.request_status(self.request) else { return Ok(None) };
        Ok(grant.grants.iter().any(|lock| lock.token == self.token).then_some(grant.lease))
    }

    /// Returns the state of a hold that no longer has its grant. Anyone can guess a token, so the id must show the
    /// loss, or else the client must be allowed to read it.
    fn loss(self, state: &StateMachine, client: &ClientContext) -> State {
        let ended = match state.request_status(self.request) {
            RequestView::Ended { outcome, .. } => outcome.token.map(|first_token| (first_token, outcome.reason)),
            _ => None,
        };
        let recorded = state.hold_loss(ended.map_or(self.token, |(first_token, _)| first_token));
        match recorded.filter(|(namespace, ..)| client.check_role(state, Role::Read, namespace).is_ok()) {
            Some((_, reason, note)) => lost_state(Some(reason), note.to_owned()),
            None => lost_state(ended.map(|(_, reason)| reason), String::new()),
        }
    }
}

impl LockCalls {
    /// Waits until a hold has lost its locks, or has been released. There is no timeout, because every hold ends.
    pub(crate) async fn await_loss(&self, poll: LossPoll, room: WaitRoom, client: ClientContext) -> CallResult<State> {
        // This node may not have applied the grant yet.
        if !matches!(poll.lease(&self.context.state(), &client), Ok(Some(_))) {
            Box::pin(self.context.read_barrier(CallTiming::start(None, self.context.options()))).await?;
        }
        loop {
            let lease = poll.lease(&self.context.state(), &client)?;
            let Some(lease) = lease else { return Ok(poll.loss(&self.context.state(), &client)) };
            let _permit = self.try_reserve_wait(&room, &client, WaitNeed::Optional)?;
            let mut subscription = self.hold_subscribers.subscribe(SubscriptionKey::Lease(lease))?;
            // The subscription reports a loss from now on, so check for one in between. Any other update means only
            // that this node may have missed events.
            let is_held = poll.lease(&self.context.state(), &client)?.is_some();
            if is_held && let HoldUpdate::Lost { reason, note } = subscription.wait_for_update().await {
                return Ok(lost_state(Some(reason), note));
            }
        }
    }
}
