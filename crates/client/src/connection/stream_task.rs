//! Receives the responses of one stream, and checks that its node is alive while calls or watches depend on it.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use leasehold_platform::net::Bearer;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::{self, ConnectResponse};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::clock::{Clock, Moment};
use crate::connection::endpoints::{Endpoints, FrameSummary};
use crate::connection::error_messages;
use crate::connection::stream::{PING_ID, Stream};
use crate::connection::transport::InboundStream;
use crate::error::is_access_denied;
use crate::options::ClientOptions;
use crate::runtime::sleep;
use crate::selection::constants::RECONNECT_INTERVAL;
use crate::selection::liveness::{Action, Liveness};

pub(super) struct StreamTask {
    endpoints: Arc<Endpoints>,
    stream: Arc<Stream>,
    clock: Clock,
    prefers_leader: bool,
    liveness: Liveness,
    /// The send time of the oldest ping that has no response yet.
    pinged_at: Option<Moment>,
    /// Whether the node has served a ping or a write since the stream was opened or a ping failed. `None` until the
    /// first such response.
    is_ready: Option<bool>,
}

impl StreamTask {
    /// Sends the first ping, whose response shows the node's role, its readiness and the round trip.
    pub(super) fn new(
        endpoints: Arc<Endpoints>,
        stream: Arc<Stream>,
        options: &ClientOptions,
        dialed_at: Moment,
    ) -> Self {
        let (clock, prefers_leader) = (options.clock.clone(), options.dialer.prefers_leader());
        let now = clock.now();
        stream.ping(PING_ID);
        let liveness = Liveness::new(now.since(dialed_at));
        Self { endpoints, stream, clock, prefers_leader, liveness, pinged_at: Some(now), is_ready: None }
    }

    /// Runs until the stream ends or `stop` is cancelled.
    pub(super) async fn run(mut self, inbound: InboundStream, stop: CancellationToken) {
        let problem = tokio::select! {
            biased;
            () = stop.cancelled() => "the client is closed".to_owned(),
            problem = self.receive(inbound) => problem,
        };
        let Self { endpoints, stream, .. } = self;
        tracing::debug!(endpoint = stream.address, problem, "stream ended");
        stream.set_problem(&problem);
        // Update the pool first, so that the pending calls retry on another endpoint.
        endpoints.update(|table, now| table.record_stream_end(&stream, problem, now));
        stream.close();
    }

    /// Delivers responses until the stream ends or the node stops responding. Returns the reason.
    async fn receive(&mut self, inbound: InboundStream) -> String {
        let InboundStream { mut responses, bearer, .. } = inbound;
        let stream = self.stream.clone();
        let mut closed = pin!(stream.wait_until_closed());
        // Frames do not reset this timer. It fires at the earlier due time, and is then set to the current one.
        let mut timer = pin!(sleep(Duration::ZERO));
        loop {
            let is_checking = self.liveness.due_at().is_some();
            // The node dequeues the waits of a closed stream, so allow time for their next attempts to supersede them.
            let drained = async {
                stream.wait_until_retired().await;
                sleep(RECONNECT_INTERVAL).await;
            };
            tokio::select! {
                biased;
                frame = responses.message() => match frame {
                    Ok(Some(frame)) => match self.handle_frame(frame, &bearer) {
                        Ok(()) => continue,
                        Err(problem) => return problem.to_owned(),
                    },
                    Ok(None) => return "the node ended the stream".to_owned(),
                    Err(status) => return error_messages::describe_status(&status),
                },
                () = &mut closed => return "the stream is no longer needed".to_owned(),
                () = stream.wait_until_busy(), if !is_checking => self.liveness.on_busy(self.clock.now()),
                () = drained, if !is_checking => stream.close_if_idle(),
                () = &mut timer, if is_checking => match self.liveness.check(self.clock.now(), stream.is_busy()) {
                    Action::None => {}
                    Action::Ping => {
                        self.pinged_at.get_or_insert(self.clock.now());
                        stream.ping(PING_ID);
                    }
                    Action::Dead => return "the node stopped responding".to_owned(),
                },
            }
            if let Some(due_at) = self.liveness.due_at() {
                timer.set(sleep(due_at.since(self.clock.now())));
            }
        }
    }

    /// An error ends the stream.
    fn handle_frame(&mut self, mut frame: ConnectResponse, bearer: &Bearer) -> Result<(), &'static str> {
        if frame.answers.iter().any(is_denied) && bearer.is_replaced() {
            // The denied operations had no effect. Discard their responses, so that the callers retry on a stream with
            // the new token.
            frame.answers.retain(|answer| !is_denied(answer));
            self.stream.deliver(frame);
            return Err("the client's access token changed");
        }
        let now = self.clock.now();
        let has_write_result = frame.answers.iter().any(is_write_result);
        let ping = frame.answers.iter().find(|answer| answer.id == PING_ID).map(|ping| ping.answer.clone());
        let pinged_at = self.pinged_at.take_if(|_| ping.is_some());
        self.liveness.on_message(now, pinged_at.map(|pinged_at| now.since(pinged_at)));
        if pinged_at.is_some() {
            *self.stream.round_trip.lock() = self.liveness.round_trip();
        }
        let has_release = frame.answers.iter().any(|answer| matches!(answer.answer, Some(Answer::Release(_))));
        let is_leader = frame.leader.filter(|_| self.prefers_leader);
        self.endpoints.record_frame(&self.stream, FrameSummary { has_write_result, has_release, is_leader }, now);
        self.stream.deliver(frame);
        let problem = match &ping {
            Some(Some(Answer::Error(error))) if Code::from(error.code) == Code::Unavailable => Some(&error.message),
            Some(_) => None,
            None if has_write_result => None,
            None => return Ok(()),
        };
        match (self.is_ready.replace(problem.is_none()), problem) {
            (None, _) => {
                self.endpoints.update(|table, _| table.record_first_ping(self.stream.endpoint, problem.is_none()))
            }
            (Some(was_ready), Some(problem)) => self.handle_failed_ping(problem, was_ready, pinged_at.unwrap_or(now)),
            (Some(_), None) => {}
        }
        Ok(())
    }

    /// Moves the work away from a node that is running, but has no leader or is lagging.
    ///
    /// An abandoned request has an unknown outcome, whereas the node can still report that it had no effect. Calls with
    /// a timeout therefore stay pending, and so do waits that the node cannot have queued because it was never ready.
    fn handle_failed_ping(&self, problem: &str, was_ready: bool, pinged_at: Moment) {
        self.stream.set_problem(problem);
        self.endpoints.update(|table, now| {
            if table.contains(&self.stream) {
                table.record_failure(self.stream.endpoint, pinged_at, now);
            }
        });
        self.stream.end_watches();
        if was_ready {
            self.stream.abandon_waits();
        }
    }
}

fn is_denied(answer: &v1::Answer) -> bool {
    matches!(&answer.answer, Some(Answer::Error(error)) if is_access_denied(error))
}

/// Reads and pings can succeed while locks cannot be acquired, so only these results show that a node works.
fn is_write_result(answer: &v1::Answer) -> bool {
    matches!(
        answer.answer,
        Some(
            Answer::Acquire(_)
                | Answer::Cancel(_)
                | Answer::Release(_)
                | Answer::Renew(_)
                | Answer::OpenSession(_)
                | Answer::CloseLease(_)
                | Answer::SetValue(_)
                | Answer::ForceRelease(_)
        )
    )
}
