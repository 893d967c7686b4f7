//! Exit codes, and the mapping from errors to exit codes.

use std::fmt::{Display, Write as _};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use leasehold_client::{Deadlock, Error};
use serde::Serialize;

use crate::output::{self, print_notice, sanitize};

/// The reason why nodes will not accept `--tls-cert`. Nodes silently treat such a client as if it had no certificate.
pub static CLIENT_CERTIFICATE_ERROR: OnceLock<String> = OnceLock::new();

/// Error reasons that mean access was denied. The last two are returned by administrative calls.
const ACCESS_DENIED_REASONS: [&str; 4] = ["TOKEN_NEEDED", "ACCESS_DENIED", "Unauthenticated", "PermissionDenied"];

/// The exit status of a subcommand. Scripts depend on the numeric codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    Ok,
    /// The command line or one of its arguments is invalid.
    Usage,
    /// The cluster rejected the request, for example because of a stale token, an unknown lease or a limit.
    Rejected,
    /// The cluster is unreachable, or the outcome of the request is unknown. The message distinguishes the two cases.
    Unavailable,
    /// A bug, or a failure to write the output.
    Internal,
    /// The lock is held by another client, or waiting for it would deadlock.
    NotAcquired,
    /// The lock was lost while the command was running.
    LockLost,
    /// The exit code of the command that ran under the lock, or 128 plus the number of the signal that terminated it.
    Custom(u8),
}

impl Exit {
    pub const fn code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Usage => 64,
            Self::Rejected => 65,
            Self::Unavailable => 69,
            Self::Internal => 70,
            Self::NotAcquired => 75,
            Self::LockLost => 76,
            Self::Custom(code) => code,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// The error message and exit code of a failed subcommand.
#[derive(Debug)]
pub struct Failure {
    pub exit: Exit,
    pub message: String,
    /// Whether the request may have been applied, or may still be.
    pub outcome_unknown: bool,
}

impl Failure {
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), outcome_unknown: false }
    }

    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// Returns an [`Exit::Unavailable`] failure, with `unavailable: ` before the message.
    pub fn unavailable(problem: impl Display) -> Self {
        Self::new(Exit::Unavailable, format!("unavailable: {problem}"))
    }

    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(Exit::Internal, message)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let exit = match &error {
            Error::Options { .. } | Error::InvalidArgument { .. } => Exit::Usage,
            Error::Refused { .. } | Error::NotHeld { .. } | Error::SessionLost { .. } => Exit::Rejected,
            Error::Unavailable { .. } | Error::FateUnknown { .. } | Error::TooMany { .. } => Exit::Unavailable,
            Error::Deadlock(_) => Exit::NotAcquired,
            Error::Closed | Error::Server { .. } => Exit::Internal,
        };
        let message = match &error {
            Error::InvalidArgument { field, message } => to_flag_error(field, message),
            Error::Deadlock(deadlock) => format_deadlock(deadlock),
            Error::Refused { reason, message, .. } if ACCESS_DENIED_REASONS.contains(&reason.as_str()) => {
                let ignored = |why| format!("{message}. The node ignored --tls-cert: {why}");
                let hint = if reason == "TOKEN_NEEDED" { " (for this command, use --token-file)" } else { "" };
                CLIENT_CERTIFICATE_ERROR.get().map_or_else(|| format!("{message}{hint}"), ignored)
            }
            other => other.to_string(),
        };
        Self { exit, message, outcome_unknown: matches!(error, Error::FateUnknown { .. }) }
    }
}

/// Formats a deadlock cycle, one step per line.
pub fn format_deadlock(deadlock: &Deadlock) -> String {
    let mut text =
        "deadlock: waiting would create a cycle, so one of these clients must release its lock first".to_owned();
    for step in &deadlock.cycle {
        let (owner, name) = (sanitize(&step.owner), sanitize(&step.name));
        let actor = if step.actor.is_empty() { String::new() } else { format!(", actor {}", sanitize(&step.actor)) };
        // Writing to a string cannot fail.
        let _ = write!(text, "\n  {owner} (session {}{actor}) waits for {name}", step.session);
    }
    if deadlock.more > 0 {
        let _ = write!(text, "\n  and {} more", deadlock.more);
    }
    text
}

/// Returns the message of a validation error without the name of its field.
pub fn without_field<'a>(field: &str, message: &'a str) -> &'a str {
    message.strip_prefix(field).and_then(|rest| rest.strip_prefix(": ")).unwrap_or(message)
}

/// Rewrites a validation error from the cluster so that it names the command-line flag instead of the protobuf field.
fn to_flag_error(field: &str, message: &str) -> String {
    let problem = without_field(field, message);
    let last = field.rsplit('.').next().unwrap_or(field);
    let flag = match last {
        "ttl_ms" => "--ttl",
        "wait_ms" => "--wait",
        "min_hold_ms" => "--min-hold",
        "lock_delay_ms" => "--lock-delay",
        "owner" | "metadata" | "value" | "actor" | "permits" | "limit" | "session" | "reason" | "version"
        | "namespace" | "after" | "level" => return format!("--{last}: {problem}"),
        "name" | "locks" => "NAME",
        "token" | "replaces" => "TOKEN",
        "lease" => "LEASE",
        "prefix" => "PREFIX",
        _ if last.starts_with("namespaces") => return format!("--namespace: {problem}"),
        _ => return message.to_owned(),
    };
    let position = lock_position(field).map_or(String::new(), |number| format!(" {number}"));
    // These fields are in milliseconds, whereas the flags accept any time unit.
    let problem = if last.ends_with("_ms") { humanize_millis(problem) } else { problem.to_owned() };
    format!("{flag}{position}: {problem}")
}

/// Replaces each number in `text`, interpreted as milliseconds, with a human-readable duration.
fn humanize_millis(text: &str) -> String {
    let word = |word: &str| {
        let number = word.trim_end_matches([':', ',', ';']);
        let Ok(ms) = number.parse() else { return word.to_owned() };
        format!("{}{}", output::format_duration_ms(ms), &word[number.len()..])
    };
    text.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

/// Returns the 1-based position of the lock that `field` refers to, or `None` for the first lock and for other fields.
fn lock_position(field: &str) -> Option<usize> {
    let index: usize = field.strip_prefix("locks[")?.split_once(']')?.0.parse().ok()?;
    (index > 0).then_some(index + 1)
}

/// Set by `-o json`. Failures are then also printed as JSON.
static JSON_ERRORS_ENABLED: AtomicBool = AtomicBool::new(false);

pub fn enable_json_errors() {
    JSON_ERRORS_ENABLED.store(true, Ordering::Relaxed);
}

/// The last line that a failed subcommand prints to stderr with `-o json`.
#[derive(Debug, Serialize)]
struct FailureJson<'a> {
    error: &'static str,
    /// Whether the request may have been applied, or may still be.
    may_have_happened: bool,
    message: &'a str,
}

impl<'a> From<&'a Failure> for FailureJson<'a> {
    fn from(failure: &'a Failure) -> Self {
        let error = match failure.exit {
            Exit::Usage => "usage",
            Exit::Rejected => "refused",
            Exit::Unavailable => "unavailable",
            Exit::NotAcquired => "not_acquired",
            Exit::LockLost => "lost",
            Exit::Ok | Exit::Internal | Exit::Custom(_) => "internal",
        };
        Self { error, may_have_happened: failure.outcome_unknown, message: &failure.message }
    }
}

/// Prints the failure, if any, and returns the exit code.
pub fn report_result(result: Result<Exit, Failure>) -> ExitCode {
    match (result, output::stdout_error()) {
        (Ok(Exit::Ok), Some(error)) => {
            print_notice(&format!("leasehold: succeeded, but cannot write to standard output: {error}"));
            Exit::Internal.into()
        }
        (Ok(exit), _) => exit.into(),
        (Err(failure), _) => {
            print_notice(&format!("leasehold: {}", failure.message));
            if JSON_ERRORS_ENABLED.load(Ordering::Relaxed)
                && let Ok(line) = serde_json::to_string(&FailureJson::from(&failure))
            {
                print_notice(&line);
            }
            failure.exit.into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_names_in_errors_are_translated_to_flags() {
        let translate = to_flag_error;
        assert_eq!(
            translate("ttl_ms", "ttl_ms: 5 is not between 100 and 9"),
            "--ttl: 5ms is not between 100ms and 9ms"
        );
        assert_eq!(
            translate("min_hold_ms", "min_hold_ms: 518400000 is above the maximum of 86400000: use less"),
            "--min-hold: 6days is above the maximum of 1day: use less"
        );
        assert_eq!(translate("locks[0].name", "locks[0].name: must not be empty"), "NAME: must not be empty");
        assert_eq!(translate("locks[1].name", "locks[1].name: is named twice"), "NAME 2: is named twice");
        assert_eq!(translate("locks[0].permits", "locks[0].permits: 4 is above"), "--permits: 4 is above");
        assert_eq!(translate("namespaces[1]", "namespaces[1]: has two *"), "--namespace: has two *");
        assert_eq!(translate("request_id", "request_id: is bad"), "request_id: is bad");
    }
}
