//! A watch that continues across reconnects and failover.
//!
//! The watch resumes from the last revision that it has processed. Each response is processed atomically, so no event
//! is skipped or repeated. If the cluster no longer retains the events after that revision, the watch reports a gap.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::watch_request::Target;
use leasehold_proto::v1::{self, Revision, WatchEvent};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::clock::Moment;
use crate::connection::Connection;
use crate::connection::attempts::AttemptTracker;
use crate::connection::backoff::{Backoff, jitter};
use crate::connection::endpoint_table::{EndpointId, EndpointTable};
use crate::connection::retry_decision::{RetryDecision, RetryableError};
use crate::connection::subscription::Subscription;
use crate::error::Error;
use crate::runtime::sleep;
use crate::selection::constants::GAP_DELAY;

/// How long a watch waits for a usable node before it retries.
const STREAM_WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest pause of a quiet watch after a node has ended it with a retryable error.
const QUIET_RETRY_DELAY: Duration = Duration::from_millis(500);

/// An event on a watched lock or session, or on the watch itself.
#[derive(Debug, Clone, PartialEq)]
pub enum WatchItem {
    /// The watch has started. All events after this revision follow.
    Started {
        /// The starting revision.
        from: Revision,
    },
    /// An event on the target.
    Event(WatchEvent),
    /// The cluster no longer retains the events between these two revisions. If you derive state from the events, read
    /// it again. All events after `from` follow.
    Gap {
        /// The last revision before the gap.
        after: Revision,
        /// The revision at which the watch resumes.
        from: Revision,
    },
    /// There are no events for the target between the last event and this revision.
    Progress(Revision),
}

/// Returns a key that sorts revisions in log order.
fn sort_key(revision: Revision) -> (u64, u32) {
    (revision.index, revision.ordinal)
}

/// A watch that resumes automatically.
#[derive(Debug)]
pub(crate) struct ResumableWatch {
    connection: Arc<Connection>,
    stop_token: CancellationToken,
    namespace: String,
    target: Option<Target>,
    /// All events up to and including this revision have been received.
    resume_after: Option<Revision>,
    /// The last revision before a gap whose end is not known yet.
    gap_start: Option<Revision>,
    has_started: bool,
    /// See [`Self::for_renewed_session`].
    is_quiet: bool,
    subscription: Option<Subscription>,
    /// The endpoint that requests used when the subscription began.
    selected_endpoint: Option<EndpointId>,
    awaiting_first_response: bool,
    subscribed_at: Moment,
    /// The endpoint that last cut the watch off because of a limit. The next subscription tries the others first.
    exhausted_endpoint: Option<EndpointId>,
    /// The endpoints that no longer retain the events after `resume_after`. A restarted node retains fewer events than
    /// the others.
    compacted_endpoints: BTreeSet<EndpointId>,
    /// The time at which `compacted_endpoints` became non-empty.
    compacted_since: Moment,
    backoff: Backoff,
    retry_at: Option<Moment>,
    buffer: VecDeque<WatchItem>,
}

impl ResumableWatch {
    pub(crate) fn new(
        connection: Arc<Connection>,
        namespace: String,
        target: Option<Target>,
        resume_after: Option<Revision>,
    ) -> Self {
        Self {
            compacted_since: connection.clock.now(),
            subscribed_at: connection.clock.now(),
            stop_token: connection.watch_stop_token.clone(),
            connection,
            namespace,
            target,
            resume_after,
            gap_start: None,
            has_started: false,
            is_quiet: false,
            subscription: None,
            selected_endpoint: None,
            awaiting_first_response: true,
            exhausted_endpoint: None,
            compacted_endpoints: BTreeSet::new(),
            backoff: Backoff::new(),
            retry_at: None,
            buffer: VecDeque::new(),
        }
    }

    /// Makes this the watch that reports the losses of a session. It outlasts the start of a shutdown, because guards may
    /// still be in use.
    ///
    /// It is also quiet: it causes no pings, and its errors are no failures of the endpoint. Thousands of holders would
    /// otherwise ping every second, and all reconnect during an election. The session's renewals detect a failed node
    /// instead, and the watch follows them to the next one.
    pub(crate) fn for_renewed_session(self) -> Self {
        Self { stop_token: self.connection.stop_token.clone(), is_quiet: true, ..self }
    }

    /// Returns the next item. An error is final: the client was closed, or the watch was rejected. This method is
    /// cancel safe.
    pub(crate) async fn next(&mut self) -> Result<WatchItem, Error> {
        loop {
            if let Some(item) = self.buffer.pop_front() {
                return Ok(item);
            }
            let stop = self.stop_token.clone();
            tokio::select! {
                biased;
                () = stop.cancelled() => return Err(Error::Closed),
                step = self.fill_buffer() => step?,
            }
        }
    }

    pub(crate) fn drain_buffer(&mut self) -> impl Iterator<Item = WatchItem> {
        self.buffer.drain(..)
    }

    /// Returns whether more events with this revision are buffered. A change that affects several locks produces one
    /// event per lock.
    pub(crate) fn has_more_events_at(&self, revision: Revision) -> bool {
        matches!(self.buffer.front(), Some(WatchItem::Event(event)) if event.revision == Some(revision))
    }

    async fn fill_buffer(&mut self) -> Result<(), Error> {
        let Some(subscription) = &mut self.subscription else {
            self.subscribe().await;
            return Ok(());
        };
        let selected = self.selected_endpoint;
        let answer = tokio::select! {
            biased;
            answer = subscription.next() => answer,
            () = self.connection.endpoints.wait_until(|table| table.selected() != selected), if self.is_quiet => None,
        };
        match answer {
            Some(Answer::Watch(response)) => self.handle_response(response),
            Some(Answer::Error(error)) => self.handle_error(error)?,
            Some(other) => return Err(Error::unexpected_response(&other)),
            None if self.awaiting_first_response => self.fail_subscription(Duration::ZERO),
            None => self.drop_subscription(Duration::ZERO),
        }
        Ok(())
    }

    async fn subscribe(&mut self) {
        if let Some(moment) = self.retry_at {
            sleep(self.connection.time_until(moment)).await;
            self.retry_at = None;
        }
        let endpoints = &self.connection.endpoints;
        // Read before the stream is picked, so that no later change is missed.
        self.selected_endpoint = endpoints.read(EndpointTable::selected);
        let excluded = self.compacted_endpoints.iter().copied().chain(self.exhausted_endpoint.take()).collect();
        let stream = match endpoints.pick_excluding(&excluded) {
            Some(stream) => stream,
            None => match endpoints.wait_for_stream(STREAM_WAIT_TIMEOUT).await {
                Some(stream) => {
                    self.selected_endpoint = Some(stream.endpoint);
                    stream
                }
                // Back off, because the wait returns immediately if all endpoints have failed permanently.
                None => return self.schedule_retry(Duration::ZERO),
            },
        };
        let (namespace, target) = (self.namespace.clone(), self.target.clone());
        match stream.subscribe(v1::WatchRequest { namespace, target, after: self.resume_after }, self.is_quiet) {
            Ok(subscription) => {
                (self.awaiting_first_response, self.subscribed_at) = (true, self.connection.clock.now());
                self.subscription = Some(subscription);
            }
            Err(_) => self.schedule_retry(Duration::ZERO),
        }
    }

    fn handle_response(&mut self, response: v1::WatchResponse) {
        let v1::WatchResponse { from, events, progress } = response;
        if self.awaiting_first_response {
            self.awaiting_first_response = false;
            self.backoff.reset();
            let from = from.or(self.resume_after).unwrap_or_default();
            if let Some(after) = self.gap_start.take() {
                self.buffer.push_back(WatchItem::Gap { after, from });
            } else if !self.has_started {
                self.buffer.push_back(WatchItem::Started { from });
            }
            self.has_started = true;
            self.resume_after.get_or_insert(from);
        }
        for event in events {
            let Some(revision) = event.revision else { continue };
            self.advance_revision(revision);
            self.buffer.push_back(WatchItem::Event(event));
        }
        if let Some(revision) = progress {
            self.advance_revision(revision);
            self.buffer.push_back(WatchItem::Progress(revision));
        }
    }

    fn advance_revision(&mut self, to: Revision) {
        if self.resume_after.is_none_or(|after| sort_key(after) < sort_key(to)) {
            self.resume_after = Some(to);
            self.compacted_endpoints.clear();
        }
    }

    fn handle_error(&mut self, error: v1::Error) -> Result<(), Error> {
        tracing::debug!(error = error.message, reason = error.reason, "a watch ended");
        let code = Code::from(error.code);
        if code == Code::OutOfRange && self.resume_after.is_some() {
            if self.compacted_endpoints.is_empty() {
                self.compacted_since = self.connection.clock.now();
            }
            self.mark_endpoint_compacted();
            self.drop_subscription(Duration::ZERO);
            return Ok(());
        }
        // A running watch that was cut off, perhaps because its reader was slow, can resume. For a new watch, the error
        // is returned to the caller.
        let can_resume = self.has_started && code == Code::ResourceExhausted;
        match RetryDecision::from(error) {
            RetryDecision::Fail(rejection) if !can_resume => Err(AttemptTracker::new(false).rejection_error(rejection)),
            RetryDecision::Fail(_) => {
                self.exhausted_endpoint = self.endpoint();
                self.drop_subscription(Duration::ZERO);
                Ok(())
            }
            RetryDecision::Retry(RetryableError { retry_after, .. }) if self.is_quiet => {
                self.fail_subscription(retry_after.max(jitter(QUIET_RETRY_DELAY)));
                Ok(())
            }
            RetryDecision::Retry(RetryableError { verdict, retry_after, .. }) => {
                if let Some(subscription) = &self.subscription {
                    self.connection.endpoints.record_error(subscription.stream(), verdict, self.subscribed_at);
                }
                self.fail_subscription(retry_after);
                Ok(())
            }
        }
    }

    fn endpoint(&self) -> Option<EndpointId> {
        self.subscription.as_ref().map(|subscription| subscription.stream().endpoint)
    }

    /// Drops a subscription whose node or stream has failed.
    fn fail_subscription(&mut self, min_delay: Duration) {
        // After the timeout, treat this node as compacted too instead of waiting for it. It
        // may have been partitioned for hours while the others made progress.
        let stalled_for = self.connection.clock.now().since(self.compacted_since);
        if !self.compacted_endpoints.is_empty() && stalled_for >= GAP_DELAY {
            self.mark_endpoint_compacted();
        }
        self.drop_subscription(min_delay);
    }

    /// Records that the current endpoint cannot supply the needed events. If no other endpoint is left, starts a gap.
    fn mark_endpoint_compacted(&mut self) {
        self.compacted_endpoints.extend(self.endpoint());
        if !self.connection.endpoints.read(|table| table.has_other_endpoint(&self.compacted_endpoints)) {
            let after = self.resume_after.take();
            self.gap_start = self.gap_start.or(after);
            self.compacted_endpoints.clear();
        }
    }

    fn drop_subscription(&mut self, min_delay: Duration) {
        self.subscription = None;
        // A watch that has received a response is resumed immediately.
        if self.awaiting_first_response || !min_delay.is_zero() {
            self.schedule_retry(min_delay);
        }
    }

    fn schedule_retry(&mut self, min_delay: Duration) {
        let pause = self.backoff.next_delay().max(min_delay);
        self.retry_at = Some(self.connection.clock.now().after(pause));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::poll;

    use super::*;
    use crate::ClientOptions;
    use crate::connection::endpoint_error::EndpointError;
    use crate::connection::endpoints::Endpoints;
    use crate::connection::error_messages::WRONG_PORT_MESSAGE;

    /// A poll that never yields would block a runtime thread, and with it the program's shutdown.
    #[test]
    fn watch_does_not_spin_when_all_endpoints_fail_permanently() {
        let (done, ended) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let addresses = ["127.0.0.1:1".to_owned()];
                let options = ClientOptions::new(&addresses);
                let connection = Connection::new(Endpoints::new(&addresses, options.clock.clone()), options);
                for _ in 0..9 {
                    let problem = EndpointError::misconfigured(WRONG_PORT_MESSAGE);
                    connection.endpoints.update(|table, now| table.record_disconnected(0, problem, now));
                }
                let mut feed = ResumableWatch::new(connection, "default".to_owned(), None, None);
                done.send(poll!(pin!(feed.next())).is_pending()).unwrap();
            });
        });
        assert_eq!(ended.recv_timeout(Duration::from_secs(20)), Ok(true));
    }
}
