//! Answers that were not sent yet, and what they may take in memory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use leasehold_consensus::SubmitError;
use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::answer::Answer as Body;
use prost::Message;

use crate::calls::{Calls, CancelGuard};
use crate::error::{CallError, status};

/// A stream may have so many bytes of long answers unread, even when those of the whole node are at their bound. A
/// client that reads does not pay for others that do not.
const FAIR_SHARE_BYTES: usize = 64 << 10;

/// The answer to a finished operation. Until it is sent, dropping it gives up what was acquired.
pub(super) struct UnsentAnswer {
    pub(super) answer: v1::Answer,
    pub(super) guard: Option<CancelGuard>,
    /// Its id belongs to another operation, which is still unanswered.
    pub(super) has_foreign_id: bool,
    /// What a long answer takes in memory. 0: the answer is short, or tells of a grant, and has to be sent.
    long_bytes: usize,
}

impl UnsentAnswer {
    /// A short answer, or an error.
    pub(super) fn new(id: u64, result: Result<(Body, Option<CancelGuard>), CallError>) -> Self {
        let (body, guard) = result.unwrap_or_else(|error| (error_body(&error), None));
        Self { answer: v1::Answer { id, answer: Some(body) }, guard, has_foreign_id: false, long_bytes: 0 }
    }

    pub(super) fn error(id: u64, error: &CallError) -> Self {
        Self::new(id, Ok((error_body(error), None)))
    }

    /// Marks an answer that may be long, and leaves nothing held if an error takes its place.
    pub(super) fn replaceable(mut self) -> Self {
        self.long_bytes = bytes_in_memory(&self.answer);
        self
    }
}

/// The unsent answers of one stream, in the order in which they are sent.
pub(super) struct UnsentAnswers {
    calls: Arc<Calls>,
    answers: VecDeque<UnsentAnswer>,
    /// What the long ones take in memory.
    long_bytes: usize,
}

impl UnsentAnswers {
    pub(super) fn new(calls: Arc<Calls>) -> Self {
        Self { calls, answers: VecDeque::new(), long_bytes: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.answers.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.answers.is_empty()
    }

    /// Keeps an answer until it is sent. Where too much is unread, an error takes the place of a long one.
    pub(super) fn push(&mut self, mut unsent: UnsentAnswer) {
        if unsent.long_bytes > 0 {
            match self.check_long_bytes() {
                Ok(()) => {
                    self.long_bytes += unsent.long_bytes;
                    self.calls.unread_bytes.fetch_add(unsent.long_bytes, Ordering::Relaxed);
                }
                Err(full) => {
                    // The renewal was done, so its error must not say that nothing was done.
                    let is_renewal = matches!(unsent.answer.answer, Some(Body::Renew(_)));
                    let error = if is_renewal { SubmitError::FateUnknown.into() } else { full };
                    (unsent.answer.answer, unsent.long_bytes) = (Some(error_body(&error)), 0);
                }
            }
        }
        self.answers.push_back(unsent);
    }

    /// The next answer to send.
    pub(super) fn pop(&mut self) -> Option<UnsentAnswer> {
        let unsent = self.answers.pop_front()?;
        self.free(unsent.long_bytes);
        Some(unsent)
    }

    fn check_long_bytes(&self) -> Result<(), CallError> {
        let options = self.calls.options();
        let (stream_max, node_max) = (options.stream_unread_bytes_max, options.unread_bytes_max);
        if self.long_bytes >= stream_max {
            return Err(CallError::LimitReached { limit: "stream_unread_bytes_max", max: stream_max });
        }
        if self.long_bytes >= FAIR_SHARE_BYTES && self.calls.unread_bytes.load(Ordering::Relaxed) >= node_max {
            return Err(CallError::LimitReached { limit: "unread_bytes_max", max: node_max });
        }
        Ok(())
    }

    fn free(&mut self, bytes: usize) {
        if bytes > 0 {
            self.long_bytes -= bytes;
            self.calls.unread_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for UnsentAnswers {
    fn drop(&mut self) {
        self.free(self.long_bytes);
    }
}

pub(super) fn error_body(error: &CallError) -> Body {
    Body::Error(status::answer(error))
}

/// The length of an answer on the wire, or an upper bound of it. Most answers are short, and measuring them does not
/// pay.
pub(super) fn wire_bytes_max(answer: &v1::Answer) -> usize {
    const SHORT_BYTES_MAX: usize = 256;
    let is_short = match &answer.answer {
        Some(Body::Acquire(v1::AcquireResponse { result: Some(AcquireResult::Granted(granted)) })) => {
            matches!(granted.grants.as_slice(), [lock] if lock.name.len() <= SHORT_BYTES_MAX / 2)
        }
        Some(Body::Release(released)) => released.locks.is_empty(),
        _ => false,
    };
    if is_short { SHORT_BYTES_MAX } else { answer.encoded_len() }
}

/// What an answer takes until it is sent, about. That is some times its length on the wire, and much more for each lock
/// or session in a list.
fn bytes_in_memory(answer: &v1::Answer) -> usize {
    const LISTED_BYTES: usize = 1 << 10;
    let listed = match &answer.answer {
        Some(Body::List(list)) => list.locks.len(),
        Some(Body::ListSessions(list)) => list.sessions.len(),
        _ => 0,
    };
    4 * answer.encoded_len() + listed * LISTED_BYTES
}
