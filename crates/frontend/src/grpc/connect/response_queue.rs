//! Answers that were not sent yet, and what they may take in memory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use leasehold_consensus::SubmitError;
use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::answer::Answer as Body;
use prost::Message;

use crate::calls::{CallHandler, CancelGuard};
use crate::error::{CallError, status};

/// A stream may have so many bytes of long answers unread, even when those of the whole node are at their bound. A
/// client that reads does not pay for others that do not.
const FAIR_SHARE_BYTES: usize = 64 << 10;

/// The answer to a finished operation. Until it is sent, dropping it gives up what was acquired.
pub(super) struct PendingResponse {
    pub(super) answer: v1::Answer,
    pub(super) guard: Option<CancelGuard>,
    /// Its id belongs to another operation, which is still unanswered.
    pub(super) has_duplicate_id: bool,
    /// What a long answer takes in memory. 0: the answer is short, or tells of a grant, and has to be sent.
    accounted_bytes: usize,
}

impl PendingResponse {
    /// A short answer, or an error.
    pub(super) fn new(id: u64, result: Result<(Body, Option<CancelGuard>), CallError>) -> Self {
        let (body, guard) = result.unwrap_or_else(|error| (error_body(&error), None));
        Self { answer: v1::Answer { id, answer: Some(body) }, guard, has_duplicate_id: false, accounted_bytes: 0 }
    }

    pub(super) fn error(id: u64, error: &CallError) -> Self {
        Self::new(id, Ok((error_body(error), None)))
    }

    /// Marks an answer that may be long, and leaves nothing held if an error takes its place.
    pub(super) fn mark_replaceable(mut self) -> Self {
        self.accounted_bytes = estimated_memory_bytes(&self.answer);
        self
    }
}

/// The unsent answers of one stream, in the order in which they are sent.
pub(super) struct ResponseQueue {
    calls: Arc<CallHandler>,
    responses: VecDeque<PendingResponse>,
    /// What the long ones take in memory.
    accounted_bytes: usize,
}

impl ResponseQueue {
    pub(super) fn new(calls: Arc<CallHandler>) -> Self {
        Self { calls, responses: VecDeque::new(), accounted_bytes: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.responses.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.responses.is_empty()
    }

    /// Keeps an answer until it is sent. Where too much is unread, an error takes the place of a long one.
    pub(super) fn push(&mut self, mut response: PendingResponse) {
        if response.accounted_bytes > 0 {
            match self.check_byte_limits() {
                Ok(()) => {
                    self.accounted_bytes += response.accounted_bytes;
                    self.calls.unread_bytes.fetch_add(response.accounted_bytes, Ordering::Relaxed);
                }
                Err(limit_error) => {
                    // The renewal was done, so its error must not say that nothing was done.
                    let is_renewal = matches!(response.answer.answer, Some(Body::Renew(_)));
                    let error = if is_renewal { SubmitError::OutcomeUnknown.into() } else { limit_error };
                    (response.answer.answer, response.accounted_bytes) = (Some(error_body(&error)), 0);
                }
            }
        }
        self.responses.push_back(response);
    }

    /// The next answer to send.
    pub(super) fn pop(&mut self) -> Option<PendingResponse> {
        let response = self.responses.pop_front()?;
        self.release_bytes(response.accounted_bytes);
        Some(response)
    }

    fn check_byte_limits(&self) -> Result<(), CallError> {
        let options = self.calls.options();
        let (stream_max, node_max) = (options.stream_unread_bytes_max, options.unread_bytes_max);
        if self.accounted_bytes >= stream_max {
            return Err(CallError::LimitReached { limit: "stream_unread_bytes_max", max: stream_max });
        }
        if self.accounted_bytes >= FAIR_SHARE_BYTES && self.calls.unread_bytes.load(Ordering::Relaxed) >= node_max {
            return Err(CallError::LimitReached { limit: "unread_bytes_max", max: node_max });
        }
        Ok(())
    }

    fn release_bytes(&mut self, bytes: usize) {
        if bytes > 0 {
            self.accounted_bytes -= bytes;
            self.calls.unread_bytes.fetch_sub(bytes, Ordering::Relaxed);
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

/// The length of an answer on the wire, or an upper bound of it. Most answers are short, and measuring them does not
/// pay.
pub(super) fn encoded_len_upper_bound(answer: &v1::Answer) -> usize {
    const SMALL_RESPONSE_BYTES_MAX: usize = 256;
    let is_small = match &answer.answer {
        Some(Body::Acquire(v1::AcquireResponse { result: Some(AcquireResult::Granted(granted)) })) => {
            matches!(granted.grants.as_slice(), [lock] if lock.name.len() <= SMALL_RESPONSE_BYTES_MAX / 2)
        }
        Some(Body::Release(released)) => released.locks.is_empty(),
        _ => false,
    };
    if is_small { SMALL_RESPONSE_BYTES_MAX } else { answer.encoded_len() }
}

/// What an answer takes until it is sent, about. That is some times its length on the wire, and much more for each lock
/// or session in a list.
fn estimated_memory_bytes(answer: &v1::Answer) -> usize {
    const BYTES_PER_LIST_ITEM: usize = 1 << 10;
    let list_items = match &answer.answer {
        Some(Body::List(list)) => list.locks.len(),
        Some(Body::ListSessions(list)) => list.sessions.len(),
        _ => 0,
    };
    4 * answer.encoded_len() + list_items * BYTES_PER_LIST_ITEM
}
