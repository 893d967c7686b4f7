//! The queue of unsent responses, and the limits on its memory use.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use leasehold_consensus::SubmitError;
use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::answer::Answer as Body;
use prost::Message;

use crate::calls::Calls;
use crate::calls::locks::CancelGuard;
use crate::error::{CallError, status};
use crate::multiplexer::FAIR_SHARE_BYTES;

/// The response to a finished operation. Dropping it before it is sent releases any locks that were acquired. The
/// default is the response to a ping.
#[derive(Default)]
pub(super) struct PendingResponse {
    pub(super) answer: v1::Answer,
    pub(super) cancel_guard: Option<CancelGuard>,
    /// Whether this response's id duplicates that of another operation in flight. If so, sending the response must not
    /// free the id.
    pub(super) has_duplicate_id: bool,
    /// Estimated memory use of a large response. Zero for responses that must always be sent, namely small ones and
    /// grants.
    accounted_bytes: usize,
}

impl PendingResponse {
    /// Creates a response that does not count against the byte limits.
    pub(super) fn new(id: u64, result: Result<(Body, Option<CancelGuard>), CallError>) -> Self {
        let (body, cancel_guard) = result.unwrap_or_else(|error| (error_body(&error), None));
        Self {
            answer: v1::Answer { id, answer: Some(body) },
            cancel_guard,
            has_duplicate_id: false,
            accounted_bytes: 0,
        }
    }

    pub(super) fn error(id: u64, error: &CallError) -> Self {
        Self::new(id, Ok((error_body(error), None)))
    }

    /// Marks a potentially large response as replaceable by an error. The response must not report a grant.
    pub(super) fn mark_replaceable(mut self) -> Self {
        self.accounted_bytes = estimated_memory_bytes(&self.answer);
        self
    }
}

/// The unsent responses of one stream, in send order.
pub(super) struct ResponseQueue {
    calls: Arc<Calls>,
    responses: VecDeque<PendingResponse>,
    /// Estimated memory use of the large responses in the queue.
    accounted_bytes: usize,
}

impl ResponseQueue {
    pub(super) fn new(calls: Arc<Calls>) -> Self {
        Self { calls, responses: VecDeque::new(), accounted_bytes: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.responses.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.responses.is_empty()
    }

    /// Queues a response. If a byte limit is reached, a large response is replaced by an error.
    pub(super) fn push(&mut self, mut response: PendingResponse) {
        if response.accounted_bytes > 0 {
            match self.check_byte_limits() {
                Ok(()) => {
                    self.accounted_bytes += response.accounted_bytes;
                    self.calls
                        .context
                        .quotas()
                        .unread_response_bytes
                        .fetch_add(response.accounted_bytes, Ordering::Relaxed);
                }
                Err(limit_error) => {
                    // The renewal was applied, so the error must not imply that it had no effect.
                    let is_renewal = matches!(response.answer.answer, Some(Body::Renew(_)));
                    let error = if is_renewal { SubmitError::OutcomeUnknown.into() } else { limit_error };
                    (response.answer.answer, response.accounted_bytes) = (Some(error_body(&error)), 0);
                }
            }
        }
        self.responses.push_back(response);
    }

    pub(super) fn pop(&mut self) -> Option<PendingResponse> {
        let response = self.responses.pop_front()?;
        self.release_bytes(response.accounted_bytes);
        Some(response)
    }

    fn check_byte_limits(&self) -> Result<(), CallError> {
        let options = self.calls.context.options();
        let (stream_max, node_max) = (options.stream_unread_bytes_max, options.unread_bytes_max);
        if self.accounted_bytes >= stream_max {
            return Err(CallError::LimitReached { limit: "stream_unread_bytes_max", max: stream_max });
        }
        if self.accounted_bytes >= FAIR_SHARE_BYTES
            && self.calls.context.quotas().unread_response_bytes.load(Ordering::Relaxed) >= node_max
        {
            return Err(CallError::LimitReached { limit: "unread_bytes_max", max: node_max });
        }
        Ok(())
    }

    fn release_bytes(&mut self, bytes: usize) {
        if bytes > 0 {
            self.accounted_bytes -= bytes;
            self.calls.context.quotas().unread_response_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for ResponseQueue {
    fn drop(&mut self) {
        self.release_bytes(self.accounted_bytes);
    }
}

pub(super) fn error_body(error: &CallError) -> Body {
    Body::Error(status::to_stream_error(error))
}

/// Returns the encoded length of a response, or an upper bound for common small responses, which are not worth
/// measuring.
pub(super) fn encoded_len_upper_bound(answer: &v1::Answer) -> usize {
    const SMALL_RESPONSE_BYTES_MAX: usize = 256;
    let is_small = match &answer.answer {
        Some(Body::Acquire(v1::AcquireResponse { result: Some(AcquireResult::Granted(granted)), .. })) => {
            matches!(granted.grants.as_slice(), [lock] if lock.name.len() <= SMALL_RESPONSE_BYTES_MAX / 2 && lock.slots.len() <= 1)
        }
        Some(Body::Release(released)) => released.locks.is_empty(),
        _ => false,
    };
    if is_small { SMALL_RESPONSE_BYTES_MAX } else { answer.encoded_len() }
}

/// Estimates the memory use of a queued response as a multiple of its encoded length, plus a fixed amount per listed
/// lock or session.
fn estimated_memory_bytes(answer: &v1::Answer) -> usize {
    const BYTES_PER_LIST_ITEM: usize = 1 << 10;
    let list_items = match &answer.answer {
        Some(Body::List(list)) => list.locks.len(),
        Some(Body::ListSessions(list)) => list.sessions.len(),
        _ => 0,
    };
    4 * answer.encoded_len() + list_items * BYTES_PER_LIST_ITEM
}
