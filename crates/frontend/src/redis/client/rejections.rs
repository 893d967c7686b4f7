//! Selects the rejections that are reported to the operator: those that recur until a setting or the client changes.
//!
//! Reports are logged and shown to other clients, so they never contain a command's arguments.

use bytes::Bytes;
use leasehold_consensus::SubmitError;
use leasehold_redis_semantics::{OWN_CONNECTION_HINT, ProtocolError, RequestError, is_data_command};
use leasehold_state_machine::Rejection;

use super::super::errors::{CommandError, Result, without_code};
use super::super::listeners::PortKind;
use super::super::server::RedisServer;
use super::{CommandResponse, RedisClient};
use crate::auth::QuotaClass;
use crate::error::{CallError, status};
use crate::redis::rejected_commands::RedisRejection;

/// Unsupported commands that libraries send to detect features, and whose failure they tolerate.
const PROBES: [&str; 9] =
    ["cluster", "config", "delex", "module", "pubsub", "spublish", "ssubscribe", "wait", "waitaof"];
/// No Redis command has a longer name.
const COMMAND_BYTES_MAX: usize = 20;

impl RedisClient {
    /// Reports the result of a command, if it is a rejection that needs the operator's attention.
    pub(super) fn report_rejection(&self, server: &RedisServer, command: &str, result: &Result<CommandResponse>) {
        if result.as_ref().is_ok_and(|response| response.has_script_failed) {
            let message = "a script failed, and had no effect: check its arguments, for example for a TTL of 0";
            self.report(server, "script_error", command, message);
        }
        if let Some((kind, message)) = result.as_ref().err().and_then(describe_for_operator) {
            self.report(server, kind, command, without_code(&message));
        }
    }

    pub(in crate::redis) fn report_protocol_error(&self, server: &RedisServer, error: &ProtocolError) {
        if error.is_too_large() {
            self.report(server, "request_length", "unknown", &format!("{}. {OWN_CONNECTION_HINT}", error.problem));
        }
    }

    /// Reports a request that could not be parsed, unless it may be a probe.
    pub(super) fn report_parse_error(&self, server: &RedisServer, argv: &[Bytes], error: &RequestError) {
        // Any other single word is a probe such as `READONLY`, or a password that was pasted into a terminal.
        let Some(name) = argv.first().filter(|name| argv.len() > 1 || is_data_command(name)) else { return };
        if name.len() > COMMAND_BYTES_MAX || !name.iter().all(|byte| byte.is_ascii_alphabetic() || b"._".contains(byte))
        {
            return;
        }
        let command = String::from_utf8_lossy(name).to_ascii_lowercase();
        if PROBES.contains(&command.as_str()) {
            return;
        }
        match error {
            RequestError::UnknownCommand(_) => {
                let message =
                    format!("the command is not supported: Leasehold stores only locks. {OWN_CONNECTION_HINT}");
                self.report(server, "unknown_command", &command, &message);
            }
            RequestError::UnsupportedOption(message) => self.report(server, "unsupported_option", &command, message),
            // The reply may quote an argument.
            RequestError::Invalid(_) if error.is_invalid_key_command(name) => {
                let message = "the arguments are invalid, also for Redis: check them, for example for a TTL of 0";
                self.report(server, "syntax", &command, message);
            }
            RequestError::Invalid(_) => {}
        }
    }

    fn report(&self, server: &RedisServer, kind: &'static str, command: &str, message: &str) {
        let Some(account) = &self.account else { return };
        if self.port_kind == PortKind::Sentinel || self.quota_class(server) == QuotaClass::Unauthenticated {
            return;
        }
        let [client_name, library] =
            [&self.name, &self.library_name].map(|name| std::str::from_utf8(name).unwrap_or_default());
        let (namespace, peer, command) = (account.namespace.as_str(), self.peer, &command.to_ascii_uppercase());
        server.rejections.record(RedisRejection { namespace, client_name, library, peer, kind, command, message });
    }
}

/// Returns the kind and the text to report, or `None` if a retry can succeed.
fn describe_for_operator(error: &CommandError) -> Option<(&'static str, String)> {
    let rejection = match error {
        CommandError::Rejected(rejection) => rejection,
        CommandError::Call(error) => return describe_call_error(error),
    };
    let message = match rejection.kind {
        "client_gone" | "lock_delay" => return None,
        // These errors quote a key.
        "undeclared_key" => "a script uses a key that is not in KEYS: pass all keys in KEYS",
        "partial_extend" => "locks that were acquired together must be extended in one script or transaction",
        "session" => "a lock that is held under a session cannot be extended by key: renew the session",
        kind => return Some((kind, rejection.redacted_message())),
    };
    Some((rejection.kind, message.to_owned()))
}

/// Has no wildcard, so that the author of a new error must decide whether it is reported.
fn describe_call_error(error: &CallError) -> Option<(&'static str, String)> {
    let kind = match error {
        // `field` is a path in the .proto file, and thus part of the API.
        CallError::InvalidField { field, .. } => match field.rsplit('.').next() {
            Some("key" | "name") => {
                // The error may quote the key.
                let message = "a key is empty, longer than `leasehold limits get` allows, or not printable UTF-8";
                return Some(("invalid_key", message.to_owned()));
            }
            Some("ttl_ms") => "invalid_ttl",
            Some(_) | None => "invalid_arguments",
        },
        CallError::Denied(_) => "denied",
        CallError::Rejected(Rejection::FormatLevel { .. }) | CallError::Submit(SubmitError::LevelTooLow { .. }) => {
            "format_level"
        }
        // An outage, a race, or a limit that depends on other clients.
        CallError::Rejected(_)
        | CallError::Submit(_)
        | CallError::Read(_)
        | CallError::NotReady { .. }
        | CallError::Stopping
        | CallError::Superseded { .. }
        | CallError::LeaderLostStillQueued
        | CallError::LeaderLostDequeued
        | CallError::WaitTooLong
        | CallError::DeadlineDequeued
        | CallError::DeadlineStillQueued
        | CallError::WatchLeaderLost
        | CallError::WatchTooSlow { .. }
        | CallError::WatchStopped
        | CallError::LockBusy { .. }
        | CallError::LockLost { .. }
        | CallError::LockInterrupted { .. }
        | CallError::LimitReached { .. }
        | CallError::NodeFull { .. }
        | CallError::ConnectionFull { .. }
        | CallError::RateLimited { .. }
        | CallError::TooManyConflicts { .. }
        | CallError::UnexpectedOutcome { .. }
        // Only other APIs return these.
        | CallError::NoMemoryToWait { .. }
        | CallError::TooManyCalls { .. }
        | CallError::RequestTooLarge { .. }
        | CallError::SessionMismatch { .. }
        | CallError::HoldMismatch
        | CallError::RevisionCompacted { .. }
        | CallError::FutureRevision { .. }
        | CallError::DuplicateOperation { .. }
        | CallError::Init(_)
        | CallError::RaiseLevel(_)
        | CallError::TransferLeader(_)
        | CallError::RemoveNode(_)
        | CallError::UnknownPrincipal(_)
        | CallError::PrincipalConflict(_)
        | CallError::PlaintextPeers { .. }
        | CallError::NoClusterSecret
        | CallError::OperatorRequired(_) => return None,
    };
    Some((kind, status::message(error)))
}
