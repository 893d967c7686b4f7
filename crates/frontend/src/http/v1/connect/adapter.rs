//! Translates the requests of a WebSocket into calls, and their results into JSON.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::StatusCode;
use leasehold_consensus::Completion;
use leasehold_platform::random;
use leasehold_proto::v1;
use leasehold_proto::v1::hold_response::State;
use leasehold_state_machine::RequestId;
use rand::RngExt;
use tokio::sync::oneshot;

use super::message::{Operation, Request, ResponseBuffer};
use crate::auth::ClientContext;
use crate::calls::Calls;
use crate::calls::context::{CallTimer, CallTiming};
use crate::calls::locks::{HoldContext, LossPoll, WaitRoom, end_hold_response};
use crate::error::{CallError, CallResult};
use crate::http::v1::error::HttpError;
use crate::http::v1::hold::{HoldJson, ReleaseJson, result_label};
use crate::multiplexer::{Adapter, Multiplexer, RequestKind};

/// Number of long polls on a connection above which new ones are shortened by a random amount. Otherwise thousands of
/// polls that started together would also time out and be resent together, which would delay lock handovers.
const LONG_POLL_JITTER_THRESHOLD: usize = 100;

/// A request that submits a single command.
pub(super) struct SingleCommandRequest {
    id: u64,
    timer: CallTimer,
    /// `None` for a release.
    hold: Option<HoldContext>,
}

pub(super) struct FinishedHold {
    id: u64,
    timer: CallTimer,
    state: Result<State, CallError>,
    /// The hold, if this was a loss poll.
    polled: Option<RequestId>,
}

impl FinishedHold {
    fn new(id: u64, timer: CallTimer, state: CallResult<State>) -> Self {
        Self { id, timer, state, polled: None }
    }
}

pub(super) struct WebSocketAdapter {
    pub(super) responses: ResponseBuffer,
    /// The open loss poll of each hold, which ends when its sender is dropped.
    loss_polls: BTreeMap<RequestId, oneshot::Sender<()>>,
}

impl Adapter for WebSocketAdapter {
    type Request = Request;
    type Command = SingleCommandRequest;
    type Output = FinishedHold;

    fn new(_: &Arc<Calls>) -> Self {
        Self { responses: ResponseBuffer::default(), loss_polls: BTreeMap::new() }
    }

    fn kind(request: &Request) -> RequestKind {
        request.kind()
    }

    fn start(&mut self, multiplexer: &mut Multiplexer<Self>, request: Request, time: CallTiming) {
        let Multiplexer { calls, client, .. } = &*multiplexer;
        let id = request.id;
        let (name, operation) = request.into_operation();
        client.count_if_anonymous();
        let timer = CallTimer::with_start_time(time.started_at(), client.api, name);
        match operation {
            Ok(Operation::Hold(message)) => self.start_hold(multiplexer, id, timer, message, time),
            Ok(Operation::AwaitLoss(poll)) => self.start_loss_poll(multiplexer, id, timer, poll),
            Ok(Operation::Release(message)) => match calls.locks.validate_end_hold(&message, client) {
                Ok(end) => multiplexer.submit_release(SingleCommandRequest { id, timer, hold: None }, end, time),
                Err(error) => self.fail_request(id, timer, client, &error.into()),
            },
            Err(error) => self.fail_request(id, timer, client, &error),
        }
    }

    fn respond_to_command(&mut self, multiplexer: &mut Multiplexer<Self>, completion: Completion<Self::Command>) {
        let (SingleCommandRequest { id, timer, hold }, submitted) = completion;
        let Multiplexer { calls, client, .. } = &*multiplexer;
        if let Some(hold) = hold {
            if hold.may_be_anonymous(&submitted, client) {
                let (calls, client) = (Arc::clone(calls), *client);
                let future = async move {
                    let time = CallTiming::start(None, calls.context.options());
                    let renewed = calls.locks.renew_anonymous_hold(&hold, submitted, time, &client).await;
                    FinishedHold::new(id, timer, calls.locks.hold_state(&hold, renewed, &client))
                };
                return multiplexer.push_future(false, Box::pin(future));
            }
            let state = calls.locks.hold_state(&hold, submitted, client);
            return self.respond_to_future(client, FinishedHold::new(id, timer, state));
        }
        match end_hold_response(submitted) {
            Ok(ended) => {
                timer.finish_with_label("ok");
                self.responses.push(id, StatusCode::OK, &ReleaseJson::from(ended));
            }
            Err(error) => self.fail_request(id, timer, client, &error.into()),
        }
    }

    fn respond_to_future(&mut self, client: &ClientContext, FinishedHold { id, timer, state, polled }: FinishedHold) {
        if let Some(hold) = polled.filter(|hold| self.loss_polls.get(hold).is_some_and(oneshot::Sender::is_closed)) {
            self.loss_polls.remove(&hold);
        }
        match state {
            Ok(state) => {
                timer.finish_with_label(result_label(&state));
                self.responses.push(id, StatusCode::OK, &HoldJson::from(&state));
            }
            Err(error) => self.fail_request(id, timer, client, &error.into()),
        }
    }

    fn respond_to_ping(&mut self, ping: Request, result: CallResult<()>) {
        match result {
            Ok(()) => self.responses.push(ping.id, StatusCode::OK, &serde_json::Map::new()),
            Err(error) => self.responses.push_error(ping.id, &error.into()),
        }
    }

    /// All responses are written before the next message is read.
    fn unsent_count(&self) -> usize {
        0
    }

    /// A hold needs no cleanup, so its outcome does not matter after a disconnect.
    fn outlives_connection(command: &Self::Command) -> bool {
        command.hold.is_none()
    }

    fn abandon(_: Completion<Self::Command>) {}
}

impl WebSocketAdapter {
    fn start_hold(
        &mut self,
        multiplexer: &mut Multiplexer<Self>,
        id: u64,
        timer: CallTimer,
        mut message: v1::HoldRequest,
        time: CallTiming,
    ) {
        let Multiplexer { calls, client, .. } = &*multiplexer;
        if multiplexer.wait_count() > LONG_POLL_JITTER_THRESHOLD {
            message.wait_ms = message.wait_ms.map(|wait_ms| wait_ms - random::rng().random_range(0..=wait_ms / 2));
        }
        // Allow twice the limit, because a client resends an overdue request while the original is still waiting.
        let room = if message.wait_ms() > 0 { multiplexer.room_to_wait(2) } else { WaitRoom::default() };
        let is_long_poll = message.wait_ms() > 0 && room.is_available();
        let mut hold = match calls.locks.validate_hold(message, client) {
            Ok(validated) => validated,
            Err(error) => return self.fail_request(id, timer, client, &error.into()),
        };
        hold.room = room;
        if hold.is_single_command() {
            let (operation, pending) = hold.into_command();
            return multiplexer.submit(SingleCommandRequest { id, timer, hold: Some(pending) }, operation, time);
        }
        let (calls, client) = (Arc::clone(calls), *client);
        let future = async move { FinishedHold::new(id, timer, calls.locks.run_hold(hold, time, client).await) };
        multiplexer.push_future(is_long_poll, Box::pin(future));
    }

    /// Replaces the hold's earlier poll. A client cannot cancel one, and opens another after each failed renewal, so a
    /// lock that is held for months would otherwise use up the connection's room for waits.
    fn start_loss_poll(&mut self, multiplexer: &mut Multiplexer<Self>, id: u64, timer: CallTimer, poll: LossPoll) {
        let (calls, client, room) = (Arc::clone(&multiplexer.calls), multiplexer.client, multiplexer.room_to_wait(2));
        let (is_wait, (sender, replaced)) = (room.is_available(), oneshot::channel());
        self.loss_polls.insert(poll.request, sender);
        let lost = async move {
            let state = tokio::select! {
                biased;
                _ = replaced => Err(CallError::invalid("id", "has a newer await-loss on this connection")),
                state = calls.locks.await_loss(poll, room, client) => state,
            };
            FinishedHold { id, timer, state, polled: Some(poll.request) }
        };
        multiplexer.push_future(is_wait, Box::pin(lost));
    }

    fn fail_request(&mut self, id: u64, call: CallTimer, client: &ClientContext, error: &HttpError) {
        error.record_failure(call, client);
        self.responses.push_error(id, error);
    }
}
