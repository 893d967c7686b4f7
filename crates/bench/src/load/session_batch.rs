//! The client for the `sessions` workload. It opens a batch of sessions one at a time and renews them together.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use leasehold_client::clock::Moment;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;
use leasehold_proto::v1::{RenewLease, RenewRequest, RenewResponse};

use super::stats::LatencyKind;
use super::virtual_client::{
    Phase, Step, StepContext, VirtualClient, close_lease_op, new_session_id, open_session_op,
    record_unexpected_response,
};
use super::worker::RunState;

/// Maximum number of sessions renewed by one message.
const BATCH_SIZE_MAX: usize = 500;
/// Target number of batches per connection when there are few sessions.
const BATCHES_PER_CONNECTION: usize = 4;
/// Interval at which an idle client checks whether the run is ending.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Settings shared by all batches of a run.
#[derive(Debug)]
pub(crate) struct SessionPlan {
    pub(crate) run: Arc<RunState>,
    pub(crate) ttl_ms: u64,
    pub(crate) renew_interval: Duration,
    pub(crate) batch_count: usize,
}

pub(crate) fn batch_size(sessions: usize, connections: usize) -> usize {
    sessions.div_ceil(BATCHES_PER_CONNECTION * connections.max(1)).clamp(1, BATCH_SIZE_MAX)
}

pub(crate) struct SessionBatch {
    plan: Arc<SessionPlan>,
    /// Index of this batch, used to stagger renewals.
    index: usize,
    sessions: Vec<String>,
    open_count: usize,
    is_prepared: bool,
    renew_at: Option<Moment>,
    sent_at: Option<Moment>,
}

impl SessionBatch {
    pub(crate) fn new(plan: &Arc<SessionPlan>, index: usize, sessions: usize) -> Self {
        let sessions = (0..sessions).map(|_| new_session_id()).collect();
        plan.run.clients_preparing.fetch_add(1, Ordering::Relaxed);
        let plan = Arc::clone(plan);
        Self { plan, index, sessions, open_count: 0, is_prepared: false, renew_at: None, sent_at: None }
    }

    fn renew_operation(&self) -> Operation {
        let lease = |lease: &String| RenewLease { lease: lease.clone(), ttl_ms: 0, exact_for_token: 0 };
        let leases = self.sessions[..self.open_count].iter().map(lease).collect();
        Operation::Renew(RenewRequest { leases, all_or_nothing: false })
    }

    /// Returns a step that sends the renewal if it is due, or that waits until the next check otherwise.
    fn renew_if_due(&mut self, now: Moment) -> Step {
        let renew_at = *self.renew_at.get_or_insert_with(|| {
            let position = u32::try_from(self.index).unwrap_or(0);
            let batch_count = u32::try_from(self.plan.batch_count).unwrap_or(1).max(1);
            now.after(self.plan.renew_interval * position / batch_count)
        });
        if self.open_count == 0 || now < renew_at {
            return Step::WaitUntil(renew_at.min(now.after(POLL_INTERVAL)));
        }
        self.sent_at.get_or_insert(now);
        Step::Send(self.renew_operation())
    }

    fn handle_renew_response(&mut self, context: &mut StepContext<'_>, response: &RenewResponse) {
        let now = context.now;
        if let Some(sent_at) = self.sent_at.take() {
            context.stats.record_latency(LatencyKind::Renew, now.since(sent_at), now);
            // Schedule from the send time so that a slow response does not reduce the load.
            self.renew_at = Some(sent_at.after(self.plan.renew_interval));
        }
        let mut alive = response.leases.iter().map(|lease| {
            if let Some(error) = &lease.error {
                context.stats.record_error(&error.reason);
            }
            lease.alive || lease.error.is_some()
        });
        let before = self.sessions.len();
        self.sessions.retain(|_| alive.next().unwrap_or(true));
        let expired = before - self.sessions.len();
        self.open_count -= expired;
        context.stats.sessions_lost += expired as u64;
        context.stats.record_completed(self.open_count as u64, now);
    }

    fn prepare(&mut self, context: &mut StepContext<'_>, answer: Option<Answer>) -> Step {
        match answer {
            None => {}
            Some(Answer::OpenSession(_)) => self.open_count += 1,
            Some(Answer::Renew(response)) => self.handle_renew_response(context, &response),
            Some(other) => return record_unexpected_response(context, &other),
        }
        // Keep the open sessions alive until all clients are ready.
        if let Step::Send(renewal) = self.renew_if_due(context.now) {
            return Step::Send(renewal);
        }
        if let Some(session) = self.sessions.get(self.open_count) {
            return Step::Send(open_session_op(&self.plan.run.namespace, session, self.plan.ttl_ms));
        }
        if !self.is_prepared {
            self.is_prepared = true;
            self.plan.run.clients_preparing.fetch_sub(1, Ordering::Relaxed);
        }
        if self.plan.run.clients_preparing.load(Ordering::Relaxed) == 0 {
            return Step::Done;
        }
        Step::WaitUntil(context.now.after(POLL_INTERVAL))
    }
}

impl VirtualClient for SessionBatch {
    fn step(&mut self, context: &mut StepContext<'_>, answer: Option<Answer>) -> Step {
        match (context.phase, answer) {
            (Phase::Prepare, answer) => self.prepare(context, answer),
            (Phase::Run, Some(Answer::Renew(response))) => {
                self.handle_renew_response(context, &response);
                if context.is_ending { Step::Done } else { self.renew_if_due(context.now) }
            }
            (Phase::Run, Some(other)) => record_unexpected_response(context, &other),
            (Phase::Run, None) if context.is_ending => Step::Done,
            (Phase::Run, None) => self.renew_if_due(context.now),
            (Phase::Cleanup, answer) => {
                if answer.is_some() {
                    self.sessions.pop();
                }
                self.sessions.last().map_or(Step::Done, |session| Step::Send(close_lease_op(session)))
            }
        }
    }
}
