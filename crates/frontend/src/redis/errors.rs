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

use leasehold_redis::{Refused, Reply};
use leasehold_state_machine::Denied;

use crate::error::{CallError, status};

/// Why a command failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// This node or the cluster did not carry it out, or its outcome is unknown.
    Call(CallError),
    /// It was understood, and refused. It had no effect.
    Refused(Refused),
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

impl From<Refused> for Failure {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused)
    }
}

impl Failure {
    /// Makes a refusal.
    pub(super) fn refused(kind: &'static str, message: impl std::fmt::Display) -> Self {
        Self::Refused(Refused { kind, message: format!("ERR {message}") })
    }

    /// The error reply. For `EXEC`, its code says whether nothing was carried out.
    pub(super) fn reply(&self, to_exec: bool) -> Reply {
        let (message, nothing_done) = match self {
            Self::Call(error) => {
                let nothing_done =
                    matches!(error, CallError::Invalid { .. } | CallError::Refused(_) | CallError::Denied(_));
                let code = match error.denied() {
                    None => "ERR",
                    Some(Denied::Unnamed) => "NOAUTH",
                    Some(Denied::Unknown) => "WRONGPASS",
                    Some(Denied::Role { .. } | Denied::NotOwner | Denied::SecretNeeded) => "NOPERM",
                };
                (format!("{code} {}", status::message(error)), nothing_done)
            }
            Self::Refused(refused) => (refused.message.clone(), true),
        };
        Reply::Error(if to_exec && nothing_done { discarded(&message) } else { message })
    }
}

/// The reply to `EXEC` if one command of the transaction has this error, so that none was carried out. Clients look for
/// the code.
pub(super) fn discarded(error: &str) -> String {
    format!("EXECABORT Transaction discarded because of: {}", error.strip_prefix("ERR ").unwrap_or(error))
}

/// The reply to a call of an unknown script. Clients then send its body.
pub(super) fn no_script() -> Reply {
    Reply::Error("NOSCRIPT No matching script. Please use EVAL.".into())
}

/// The reply to `SELECT` of another database than 0.
pub(super) fn no_such_database() -> Reply {
    Reply::Error("ERR DB index is out of range".into())
}
