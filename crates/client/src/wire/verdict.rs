//! Classifies the error that a node returned for one attempt.

use std::time::Duration;

use leasehold_proto::v1;
use tonic::Code;

use crate::error::Error;
use crate::wire::attempts::Rejection;

/// The reason that a node returns if the token to be converted is no longer current.
const NOT_HELD: &str = "NOT_HELD";

/// What to do about an error that a node returned.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// Do not retry.
    Final(Rejection),
    /// Send the request again, to another node.
    Again(Retry),
}

/// An attempt that failed, and is worth repeating.
#[derive(Debug)]
pub(crate) struct Retry {
    /// Whether the attempt may have been applied.
    pub(crate) may_have_happened: bool,
    /// How long the node advises to wait, or zero.
    pub(crate) after: Duration,
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl From<v1::Error> for Verdict {
    fn from(error: v1::Error) -> Self {
        let v1::Error { code, message, reason, field, retry_after_ms, revision: _ } = error;
        let after = Duration::from_millis(retry_after_ms);
        let refused = |over_limit| {
            let text = if message.is_empty() { reason.clone() } else { message.clone() };
            Error::Refused { reason: reason.clone(), message: text, over_limit }
        };
        let error = match Code::from(code) {
            _ if reason == NOT_HELD => Error::NotHeld { reason: None },
            Code::InvalidArgument | Code::OutOfRange => Error::InvalidArgument { field, message },
            Code::Unavailable => return Self::Again(Retry { may_have_happened: false, after, reason, message }),
            Code::Unknown | Code::DeadlineExceeded | Code::Cancelled | Code::Aborted => {
                return Self::Again(Retry { may_have_happened: true, after, reason, message });
            }
            Code::FailedPrecondition
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::Unauthenticated => refused(false),
            Code::ResourceExhausted => refused(true),
            Code::Ok | Code::Internal | Code::Unimplemented | Code::DataLoss => {
                Error::Server { message: format!("{message} ({reason})") }
            }
        };
        Self::Final(Rejection::new(reason, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::attempts::Attempts;

    fn verdict(code: Code) -> Verdict {
        let (message, reason, field) = ("m".into(), "R".into(), "f".into());
        v1::Error { code: code.into(), message, reason, field, retry_after_ms: 7, revision: None }.into()
    }

    fn error(code: Code) -> Error {
        let Verdict::Final(rejection) = verdict(code) else { panic!("must be final") };
        Attempts::new(true).rejected(rejection)
    }

    #[test]
    fn unavailable_is_sent_again_and_did_not_happen() {
        let Verdict::Again(retry) = verdict(Code::Unavailable) else { panic!("must be sent again") };
        assert!(!retry.may_have_happened);
        assert_eq!(retry.after, Duration::from_millis(7));
    }

    #[test]
    fn deadline_exceeded_may_have_happened() {
        assert!(matches!(verdict(Code::DeadlineExceeded), Verdict::Again(Retry { may_have_happened: true, .. })));
    }

    #[test]
    fn bad_input_and_refusals_are_final() {
        assert_eq!(error(Code::InvalidArgument), Error::InvalidArgument { field: "f".into(), message: "m".into() });
        assert!(!error(Code::InvalidArgument).is_retryable());
        assert!(error(Code::ResourceExhausted).is_retryable());
        assert!(matches!(error(Code::NotFound), Error::Refused { .. }));
    }
}
