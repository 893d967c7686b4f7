//! Selects the rejections that are reported to the operator: those that recur until a setting or the client changes.
//!
//! Reports are logged and shown to other clients, so they never contain a command's arguments.

use bytes::Bytes;
use leasehold_redis::{CommandRejection, OWN_CONNECTION_HINT, RequestError};

use super::super::errors::{CommandError, Result};
use super::super::listeners::PortKind;
use super::super::server::RedisServer;
use super::RedisClient;
use crate::auth::QuotaClass;
use crate::calls::RedisRejection;

/// Unsupported commands that libraries send to detect features, and whose failure they tolerate.
const PROBES: [&str; 10] =
    ["cluster", "config", "delex", "delifeq", "module", "pubsub", "spublish", "ssubscribe", "wait", "waitaof"];
/// Kinds of rejection that recur until the client changes, and whose redacted message quotes no keys or values.
const PERSISTENT_KINDS: &[&str] = &[
    "another_database",
    "changes_owner",
    "clock_skew",
    "del_without_owner_check",
    "depth",
    "different_values",
    "expire_without_owner_check",
    "format_level",
    "incr",
    "memory",
    "mixed_effects",
    "not_understood",
    "removes_ttl",
    "script_length",
    "set_without_ttl",
    "steps",
    "token_use",
    "transaction_length",
    "unsupported_type",
];
/// No Redis command has a longer name.
const COMMAND_BYTES_MAX: usize = 20;

impl RedisClient {
    /// Reports the result of a command, if it is a rejection that needs the operator's attention.
    pub(super) fn report_rejection<T>(&self, server: &RedisServer, command: &str, result: &Result<T>) {
        if let Err(CommandError::Rejected(rejection)) = result
            && let Some(message) = operator_message(rejection)
        {
            self.report(server, rejection.kind, command, &message);
        }
    }

    /// Reports a request that could not be parsed, if its command or one of its options is not supported.
    pub(super) fn report_parse_error(&self, server: &RedisServer, argv: &[Bytes], error: &RequestError) {
        // A single word is a probe such as `READONLY`, or it could be a password that was pasted into a terminal.
        let [name, _, ..] = argv else { return };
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
        server.calls.record_redis_rejection(RedisRejection {
            namespace,
            client_name,
            library,
            peer,
            kind,
            command,
            message,
        });
    }
}

/// Returns the text to report, or `None` for a rejection that depends on timing or on other clients.
fn operator_message(rejection: &CommandRejection) -> Option<String> {
    let message = match rejection.kind {
        "undeclared_key" => "a script uses a key that is not in KEYS: pass all keys in KEYS",
        "partial_extend" => "locks that were acquired together must be extended in one script or transaction",
        kind => return PERSISTENT_KINDS.contains(&kind).then(|| rejection.redacted_message()),
    };
    Some(message.to_owned())
}
