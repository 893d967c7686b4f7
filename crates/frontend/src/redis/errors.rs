//! Error replies to Redis clients.
//!
//! Their code is `ERR`, or `EXECABORT` for a transaction that was not carried out, or says that the client lacks a
//! right. Do not use the other codes of Redis, because some clients act on them by themselves:
//!
//! - go-redis sends a command again, up to three times, on LOADING, READONLY, CLUSTERDOWN, MASTERDOWN and TRYAGAIN.
//! - redis-py drops the connection on LOADING.
//!
//! A command that may have happened must not be repeated without its caller's knowledge. And a repeat does not help:
//! the node has held the command for a leader already, as long as a call may take.

use leasehold_redis::{CommandRejection, Reply};
use leasehold_state_machine::DenialReason;

use crate::error::{CallError, status};

/// Why a command failed.
#[derive(Debug)]
pub(super) enum CommandError {
    /// This node or the cluster did not carry it out, or its outcome is unknown.
    Call(CallError),
    /// It was understood, and refused. It had no effect.
    Rejected(CommandRejection),
}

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
    /// Makes a refusal.
    pub(super) fn rejected(kind: &'static str, message: impl std::fmt::Display) -> Self {
        Self::Rejected(CommandRejection { kind, message: format!("ERR {message}") })
    }

    /// The error reply. For `EXEC`, its code says whether nothing was carried out.
    pub(super) fn to_reply(&self, is_exec: bool) -> Reply {
        let (message, had_no_effect) = match self {
            Self::Call(error) => {
                let had_no_effect =
                    matches!(error, CallError::Invalid { .. } | CallError::Rejected(_) | CallError::Denied(_));
                let code = match error.denial_reason() {
                    None => "ERR",
                    Some(DenialReason::Unnamed) => "NOAUTH",
                    Some(DenialReason::Unknown) => "WRONGPASS",
                    Some(DenialReason::Role { .. } | DenialReason::NotOwner | DenialReason::SecretNeeded) => "NOPERM",
                };
                (format!("{code} {}", status::message(error)), had_no_effect)
            }
            Self::Rejected(rejection) => (rejection.message.clone(), true),
        };
        Reply::Error(if is_exec && had_no_effect { exec_abort_message(&message) } else { message })
    }
}

/// The reply to `EXEC` if one command of the transaction has this error, so that none was carried out. Clients look for
/// the code.
pub(super) fn exec_abort_message(error: &str) -> String {
    format!("EXECABORT Transaction discarded because of: {}", error.strip_prefix("ERR ").unwrap_or(error))
}

/// The reply to a call of an unknown script. Clients then send its body.
pub(super) fn no_script_reply() -> Reply {
    Reply::Error("NOSCRIPT No matching script. Please use EVAL.".into())
}

/// The reply to `SELECT` of another database than 0.
pub(super) fn no_such_database_reply() -> Reply {
    Reply::Error("ERR DB index is out of range".into())
}
