//! Error replies to Redis clients.
//!
//! The error code is [`ERROR_CODE`], `ERR` where Redis replies with it too, `EXECABORT` for a discarded transaction,
//! `NOSCRIPT` for an unknown script, or one of the authentication and permission codes. Do not use Redis's other codes,
//! because some clients react to them automatically:
//!
//! - go-redis retries a command up to three times on LOADING, READONLY, CLUSTERDOWN, MASTERDOWN and TRYAGAIN.
//! - redis-py drops the connection on LOADING.
//!
//! A command that may have been applied must not be retried without the application's knowledge. Nor would a retry
//! help, because the node has already waited for a leader until the call's deadline. The exceptions are for commands that
//! were not executed: in [`super::drain`], and in a closed namespace, where a proxy is about to lead to the other side.

use leasehold_redis_semantics::{CommandRejection, ERROR_CODE, Reply};
use leasehold_state_machine::{DenialReason, Rejection};

use crate::error::{CallError, status};

#[derive(Debug)]
pub(super) enum CommandError {
    /// The node or the cluster did not execute the command, or its outcome is unknown.
    Call(CallError),
    /// The command was parsed and then rejected. It had no effect.
    Rejected(CommandRejection),
}

pub(super) type Result<T, E = CommandError> = std::result::Result<T, E>;

impl From<CallError> for CommandError {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

impl From<CommandRejection> for CommandError {
    fn from(rejection: CommandRejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl CommandError {
    pub(super) fn rejected(kind: &'static str, message: impl std::fmt::Display) -> Self {
        Self::Rejected(CommandRejection::new(kind, message))
    }

    /// Builds the error reply. For `EXEC`, the code is `EXECABORT` if the transaction definitely had no effect.
    pub(super) fn to_reply(&self, is_exec: bool) -> Reply {
        let (message, had_no_effect) = match self {
            Self::Call(error) => {
                let had_no_effect = matches!(
                    error,
                    CallError::InvalidField { .. }
                        | CallError::Rejected(_)
                        | CallError::Denied(_)
                        | CallError::RateLimited { .. }
                );
                let code = match error.denial_reason() {
                    None if matches!(error, CallError::Rejected(Rejection::ClosedToRedis { .. })) => "TRYAGAIN",
                    None => ERROR_CODE,
                    Some(DenialReason::TokenRequired) => "NOAUTH",
                    Some(DenialReason::UnknownToken) => "WRONGPASS",
                    Some(DenialReason::MissingRole { .. } | DenialReason::NotOwner | DenialReason::SecretRequired) => {
                        "NOPERM"
                    }
                };
                (format!("{code} {}", status::message(error)), had_no_effect)
            }
            Self::Rejected(rejection) => (rejection.message.clone(), true),
        };
        Reply::Error(if is_exec && had_no_effect { exec_abort_message(&message) } else { message })
    }
}

/// Formats the error for an `EXEC` that was discarded because one of its commands failed with `error`. Clients match on
/// the code.
pub(super) fn exec_abort_message(error: &str) -> String {
    format!("EXECABORT Transaction discarded because of: {}", without_code(error))
}

/// Removes a general error code, which adds nothing to the text.
pub(super) fn without_code(error: &str) -> &str {
    error.split_once(' ').filter(|(code, _)| ["ERR", ERROR_CODE].contains(code)).map_or(error, |(_, text)| text)
}

/// Returns the error for an unknown script digest, which prompts clients to send the script body.
pub(super) fn no_script_reply() -> Reply {
    Reply::Error("NOSCRIPT No matching script. Please use EVAL.".into())
}
