//! What the response to the last attempt of a request means for the request as a whole.
//!
//! A node reports only on the attempt that it received. If an earlier attempt has an unknown outcome, "no effect" may
//! be false of the request. So every rejection, timeout and response reaches the caller through [`AttemptTracker`].

use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;
use leasehold_proto::v1::{self, LossReason};

use crate::error::Error;

/// Rejections that also hold for all earlier attempts: the target has ended, no attempt could have succeeded, or the
/// cluster remembers the rejection under the request id (RULES.md, M22).
const DEFINITIVE_REJECTION_REASONS: [&str; 5] =
    ["NOT_HELD", "NO_SESSION", "WRONG_TOKEN", "BODY_MISMATCH", "LIMIT_CONFLICT"];

/// A node's rejection of one attempt. Only [`AttemptTracker::rejected`] turns it into an [`Error`].
#[derive(Debug)]
pub(crate) struct Rejection {
    reason: String,
    error: Error,
}

impl Rejection {
    /// `error` is the result of the request if no earlier attempt is in doubt.
    pub(crate) fn new(reason: String, error: Error) -> Self {
        Self { reason, error }
    }
}

/// Records whether an earlier attempt of one request may have been applied.
#[derive(Debug)]
pub(crate) struct AttemptTracker {
    /// A read is never in doubt.
    is_write: bool,
    /// Why the outcome of an attempt is unknown.
    unknown_outcome_cause: Option<String>,
}

impl AttemptTracker {
    pub(crate) fn new(is_write: bool) -> Self {
        Self { is_write, unknown_outcome_cause: None }
    }

    pub(crate) fn is_outcome_unknown(&self) -> bool {
        self.unknown_outcome_cause.is_some()
    }

    /// Records an attempt whose outcome is unknown. `cause` must not claim that nothing was done.
    pub(crate) fn record_unknown_outcome(&mut self, cause: &str) {
        if self.is_write {
            self.unknown_outcome_cause = Some(cause.to_owned());
        }
    }

    /// Records a response that covers all attempts so far, as those to an acquire do (RULES.md, M17 and M22).
    pub(crate) fn record_definitive_response(&mut self) {
        self.unknown_outcome_cause = None;
    }

    /// Returns the error for a request whose last attempt was rejected.
    pub(crate) fn rejection_error(&self, Rejection { reason, error }: Rejection) -> Error {
        match &self.unknown_outcome_cause {
            Some(cause) if !DEFINITIVE_REJECTION_REASONS.contains(&reason.as_str()) => {
                Error::FateUnknown { message: format!("{cause}; a retry was rejected ({reason})") }
            }
            _ => error,
        }
    }

    /// Returns the error for a request that is not retried any more. `problem` describes the last attempt.
    pub(crate) fn exhausted_error(&self, problem: String) -> Error {
        match &self.unknown_outcome_cause {
            Some(cause) => Error::FateUnknown { message: cause.clone() },
            None => Error::Unavailable { message: problem },
        }
    }

    /// Corrects a response that found the work already done, which an attempt in doubt explains.
    pub(crate) fn reconcile_response(&self, operation: &Operation, mut answer: Answer) -> Result<Answer, Error> {
        if !self.is_outcome_unknown() {
            return Ok(answer);
        }
        match &mut answer {
            // If one lock is still held, no attempt released anything.
            Answer::Release(release) if release.locks.iter().any(|lock| lock.still_held) => {}
            Answer::Release(release) => {
                attribute_to_earlier_attempt(&mut release.released, &mut release.reason, LossReason::Released);
                for lock in &mut release.locks {
                    attribute_to_earlier_attempt(&mut lock.released, &mut lock.reason, LossReason::Released);
                }
            }
            Answer::ForceRelease(force) => {
                attribute_to_earlier_attempt(&mut force.released, &mut force.reason, LossReason::Forced)
            }
            Answer::CloseLease(close) => close.closed = true,
            // At the next version, the cluster would have recognized the value of an earlier attempt.
            Answer::SetValue(v1::SetValueResponse { set: false, not_held: false, version, .. }) if matches!(operation, Operation::SetValue(set) if *version > set.version.saturating_add(1)) =>
            {
                return Err(Error::FateUnknown {
                    message: format!("the value has since changed to version {version}"),
                });
            }
            // These report the current state, whichever attempt caused it.
            Answer::SetValue(_)
            | Answer::Acquire(_)
            | Answer::Cancel(_)
            | Answer::Renew(_)
            | Answer::OpenSession(_)
            | Answer::Get(_)
            | Answer::List(_)
            | Answer::CheckToken(_)
            | Answer::GetSession(_)
            | Answer::ListSessions(_)
            | Answer::Watch(_)
            | Answer::Error(_) => {}
        }
        Ok(answer)
    }
}

/// A grant that has ended for the reason `own` was ended by an earlier attempt.
fn attribute_to_earlier_attempt(released: &mut bool, reason: &mut i32, expected_reason: LossReason) {
    if *reason == i32::from(expected_reason) {
        (*released, *reason) = (true, LossReason::Unspecified.into());
    }
}
