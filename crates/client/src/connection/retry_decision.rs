//! Classifies the error that a node returned for one attempt.

use std::time::Duration;

use leasehold_proto::v1;
use tonic::Code;

use crate::connection::attempts::Rejection;
use crate::error::Error;
use crate::selection::verdict::Verdict;

/// The error reason for a conversion whose fencing token is no longer current.
const NOT_HELD_REASON: &str = "NOT_HELD";

/// The action to take on an error that a node returned.
#[derive(Debug)]
pub(crate) enum RetryDecision {
    /// Do not retry.
    Fail(Rejection),
    /// Retry on the pool's current endpoint.
    Retry(RetryableError),
}

/// The error of an attempt that can be retried.
#[derive(Debug)]
pub(crate) struct RetryableError {
    /// Whether the attempt may have been applied.
    pub(crate) outcome_unknown: bool,
    pub(crate) verdict: Verdict,
    /// The retry delay that the node suggested, or zero.
    pub(crate) retry_after: Duration,
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl From<v1::Error> for RetryDecision {
    fn from(error: v1::Error) -> Self {
        let verdict = Verdict::of(&error);
        let v1::Error { code, message, reason, field, retry_after_ms, revision: _ } = error;
        let retry_after = Duration::from_millis(retry_after_ms);
        let rejected = |over_limit| {
            let text = if message.is_empty() { reason.clone() } else { message.clone() };
            Error::Refused { reason: reason.clone(), message: text, over_limit }
        };
        let error = match Code::from(code) {
            _ if reason == NOT_HELD_REASON => Error::NotHeld { reason: None },
            code if verdict != Verdict::Final => {
                let outcome_unknown = code != Code::Unavailable;
                return Self::Retry(RetryableError { outcome_unknown, verdict, retry_after, reason, message });
            }
            Code::InvalidArgument | Code::OutOfRange => Error::InvalidArgument { field, message },
            Code::FailedPrecondition
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::Unauthenticated => rejected(false),
            Code::ResourceExhausted => rejected(true),
            _ => Error::Server { message: format!("{message} ({reason})") },
        };
        Self::Fail(Rejection::new(reason, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::attempts::AttemptTracker;

    fn decision_for(code: Code) -> RetryDecision {
        let (message, reason, field) = ("m".into(), "R".into(), "f".into());
        v1::Error { code: code.into(), message, reason, field, retry_after_ms: 7, revision: None }.into()
    }

    fn final_error_for(code: Code) -> Error {
        let RetryDecision::Fail(rejection) = decision_for(code) else { panic!("must be final") };
        AttemptTracker::new(true).rejection_error(rejection)
    }

    #[test]
    fn unavailable_is_retried_and_known_not_applied() {
        let RetryDecision::Retry(retry) = decision_for(Code::Unavailable) else { panic!("should be retried") };
        assert!(!retry.outcome_unknown);
        assert_eq!(retry.retry_after, Duration::from_millis(7));
    }

    #[test]
    fn deadline_exceeded_is_retried_with_unknown_outcome() {
        assert!(matches!(
            decision_for(Code::DeadlineExceeded),
            RetryDecision::Retry(RetryableError { outcome_unknown: true, .. })
        ));
    }

    #[test]
    fn invalid_arguments_and_rejections_are_final() {
        assert_eq!(
            final_error_for(Code::InvalidArgument),
            Error::InvalidArgument { field: "f".into(), message: "m".into() }
        );
        assert!(!final_error_for(Code::InvalidArgument).is_retryable());
        assert!(final_error_for(Code::ResourceExhausted).is_retryable());
        assert!(matches!(final_error_for(Code::NotFound), Error::Refused { .. }));
    }
}
