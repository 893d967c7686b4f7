//! Derives the outcome of a request from the response to its last attempt.
//!
//! A node reports only on the attempt that it received. If an earlier attempt has an unknown outcome, "no effect" may
//! not hold for the request as a whole. Every rejection, timeout and response therefore reaches the caller through
//! [`AttemptTracker`].

use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;
use leasehold_proto::v1::{self, LossReason};

use crate::error::Error;

/// Rejection reasons that hold for the whole request, not only for its last attempt. Either the grant or session has
/// ended, or no attempt could have succeeded, or the cluster stores the rejection under the request id (RULES.md, M22).
const DEFINITIVE_REJECTION_REASONS: [&str; 6] =
    ["NOT_HELD", "NO_SESSION", "WRONG_TOKEN", "BODY_MISMATCH", "LIMIT_CONFLICT", "WAIT_CANCELLED"];

/// A node's rejection of one attempt. Only [`AttemptTracker::rejection_error`] converts it into an [`Error`].
#[derive(Debug)]
pub(crate) struct Rejection {
    reason: String,
    error: Error,
}

impl Rejection {
    /// Creates a rejection. The caller gets `error`, unless an earlier attempt has an unknown outcome.
    pub(crate) fn new(reason: String, error: Error) -> Self {
        Self { reason, error }
    }
}

/// Records whether an earlier attempt of one request may have been applied.
#[derive(Debug)]
pub(crate) struct AttemptTracker {
    /// False for a read, which has no effect and therefore never has an unknown outcome.
    is_write: bool,
    unknown_outcome_cause: Option<String>,
}

impl AttemptTracker {
    pub(crate) fn new(is_write: bool) -> Self {
        Self { is_write, unknown_outcome_cause: None }
    }

    pub(crate) fn is_outcome_unknown(&self) -> bool {
        self.unknown_outcome_cause.is_some()
    }

    /// Records an attempt whose outcome is unknown. `cause` is shown to the user, so it must not claim that the request
    /// had no effect.
    pub(crate) fn record_unknown_outcome(&mut self, cause: &str) {
        if self.is_write {
            self.unknown_outcome_cause = Some(cause.to_owned());
        }
    }

    /// Records a response that covers all attempts so far, as every acquire response does (RULES.md, M17 and M22).
    pub(crate) fn record_definitive_response(&mut self) {
        self.unknown_outcome_cause = None;
    }

    /// Returns the error for a request whose last attempt was rejected.
    pub(crate) fn rejection_error(&self, Rejection { reason, error }: Rejection) -> Error {
        match &self.unknown_outcome_cause {
            Some(cause) if !DEFINITIVE_REJECTION_REASONS.contains(&reason.as_str()) => Error::FateUnknown {
                message: format!("{cause}; a retry was rejected ({reason}){}", access_remedy(&reason)),
            },
            _ => error,
        }
    }

    /// Returns the error for a request that has run out of retries. `problem` describes the last attempt.
    pub(crate) fn out_of_retries_error(&self, problem: String) -> Error {
        match &self.unknown_outcome_cause {
            Some(cause) => Error::FateUnknown { message: cause.clone() },
            None => Error::Unavailable { message: problem },
        }
    }

    /// Corrects the response to a retry when an earlier attempt has an unknown outcome. For example, "already released"
    /// is reported as success, because the earlier attempt may have released the lock.
    pub(crate) fn reconcile_response(&self, operation: &Operation, mut answer: Answer) -> Result<Answer, Error> {
        if !self.is_outcome_unknown() {
            return Ok(answer);
        }
        match &mut answer {
            // If any lock is still held, no attempt released anything.
            Answer::Release(release) if release.locks.iter().any(|lock| lock.still_held) => {}
            Answer::Release(release) => {
                assume_already_released(&mut release.released, &mut release.reason, LossReason::Released);
                for lock in &mut release.locks {
                    assume_already_released(&mut lock.released, &mut lock.reason, LossReason::Released);
                }
            }
            Answer::ForceRelease(force) => {
                assume_already_released(&mut force.released, &mut force.reason, LossReason::Forced)
            }
            Answer::CloseLease(close) => close.closed = true,
            // If the version had advanced by exactly one, the cluster could determine whether an earlier attempt set
            // the value. It has advanced further, so the outcome is unknown.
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

/// Returns a message suffix with the remedy if `reason` means that the client has lost access. The node's own message
/// cannot be used, because it describes only one attempt.
fn access_remedy(reason: &str) -> &'static str {
    match reason {
        "TOKEN_NEEDED" => ": the cluster now requires an access token; set LEASEHOLD_TOKEN_FILE, and try again",
        "TOKEN_UNKNOWN" => ": the access token was revoked; get a new one from the cluster operator, and try again",
        "ACCESS_DENIED" => ": ask the cluster operator to check the token's role and namespaces, and try again",
        _ => "",
    }
}

/// Reports success if the grant ended for `expected_reason`, assuming that an earlier attempt ended it.
fn assume_already_released(released: &mut bool, reason: &mut i32, expected_reason: LossReason) {
    if *reason == i32::from(expected_reason) {
        (*released, *reason) = (true, LossReason::Unspecified.into());
    }
}
