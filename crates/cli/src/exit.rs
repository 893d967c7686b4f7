//! Exit codes, and which error has which code.

use std::fmt::Write as _;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_client::{Deadlock, Error};
use serde::Serialize;

use crate::connection::certificate_problem;
use crate::output::{self, note, printable};

/// Reasons for rejecting a client that lacks a right. The last two are those of administrative calls.
const DENIALS: [&str; 4] = ["TOKEN_NEEDED", "ACCESS_DENIED", "Unauthenticated", "PermissionDenied"];

/// How a verb ends. Scripts rely on the numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Done.
    Ok,
    /// The command line, or an argument in it, is wrong.
    Usage,
    /// The cluster refused: stale token, unknown lease, over a limit.
    Refused,
    /// Nothing could be reached, or the fate of the request is unknown. The message tells which.
    Unavailable,
    /// A bug, or the output could not be written.
    Internal,
    /// Another holder has the lock, or waiting for it would close a cycle of waits.
    NotAcquired,
    /// The lock was lost while a command ran under it.
    Lost,
    /// The exit code of the command that ran under a lock, or 128 + the signal that ended it.
    Of(u8),
}

impl Exit {
    pub const fn code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Usage => 64,
            Self::Refused => 65,
            Self::Unavailable => 69,
            Self::Internal => 70,
            Self::NotAcquired => 75,
            Self::Lost => 76,
            Self::Of(code) => code,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// Why a verb failed, and its exit code.
#[derive(Debug)]
pub struct Failure {
    pub exit: Exit,
    pub message: String,
    /// The request may still have its effect.
    pub in_doubt: bool,
}

impl Failure {
    pub fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), in_doubt: false }
    }

    pub fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(Exit::Internal, message)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let exit = match &error {
            Error::Options { .. } | Error::InvalidArgument { .. } => Exit::Usage,
            Error::Refused { .. } | Error::NotHeld { .. } | Error::SessionLost { .. } => Exit::Refused,
            Error::Unavailable { .. } | Error::FateUnknown { .. } | Error::TooMany { .. } => Exit::Unavailable,
            Error::Deadlock(_) => Exit::NotAcquired,
            Error::Closed | Error::Server { .. } => Exit::Internal,
        };
        let message = match &error {
            Error::InvalidArgument { field, message } => in_terms_of_flags(field, message),
            Error::Deadlock(deadlock) => deadlock_text(deadlock),
            Error::Refused { reason, message, .. } if DENIALS.contains(&reason.as_str()) => {
                let ignored = |why| format!("{message}. The node ignored --tls-cert: {why}");
                certificate_problem().map_or_else(|| message.clone(), ignored)
            }
            other => other.to_string(),
        };
        Self { exit, message, in_doubt: matches!(error, Error::FateUnknown { .. }) }
    }
}

/// The cycle of a deadlock, one step on each line.
pub fn deadlock_text(deadlock: &Deadlock) -> String {
    let mut text =
        "deadlock: waiting would create a cycle, so one of these clients must release its lock first".to_owned();
    for step in &deadlock.cycle {
        let (owner, name) = (printable(&step.owner), printable(&step.name));
        let actor = if step.actor.is_empty() { String::new() } else { format!(", actor {}", printable(&step.actor)) };
        // Writing to a string cannot fail.
        let _ = write!(text, "\n  {owner} (session {}{actor}) waits for {name}", step.session);
    }
    if deadlock.more > 0 {
        let _ = write!(text, "\n  and {} more", deadlock.more);
    }
    text
}

/// The cluster names the fields of its messages. The user knows only the flags.
fn in_terms_of_flags(field: &str, message: &str) -> String {
    let problem = message.strip_prefix(field).and_then(|rest| rest.strip_prefix(": ")).unwrap_or(message);
    let last = field.rsplit('.').next().unwrap_or(field);
    let flag = match last {
        "ttl_ms" => "--ttl",
        "wait_ms" => "--wait",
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
    let which = lock_number(field).map_or(String::new(), |number| format!(" {number}"));
    // Flags take any unit of time, but these fields count milliseconds.
    let problem = if last.ends_with("_ms") { in_spans(problem) } else { problem.to_owned() };
    format!("{flag}{which}: {problem}")
}

/// Replaces numbers of milliseconds by spans of time.
fn in_spans(text: &str) -> String {
    let word = |word: &str| match word.parse() {
        Ok(ms) => humantime::format_duration(Duration::from_millis(ms)).to_string(),
        Err(_) => word.to_owned(),
    };
    text.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

/// The number of the lock that is meant, from 1, if there are several.
fn lock_number(field: &str) -> Option<usize> {
    let index: usize = field.strip_prefix("locks[")?.split_once(']')?.0.parse().ok()?;
    (index > 0).then_some(index + 1)
}

/// With `-o json`, failures are printed for programs, too.
static FOR_PROGRAMS: AtomicBool = AtomicBool::new(false);

/// Prints failures for programs, too, from now on.
pub fn tell_programs() {
    FOR_PROGRAMS.store(true, Ordering::Relaxed);
}

/// The last line on stderr of a verb that failed, with `-o json`.
#[derive(Debug, Serialize)]
struct FailureJson<'a> {
    error: &'static str,
    /// Whether the request may still have its effect.
    may_have_happened: bool,
    message: &'a str,
}

impl<'a> From<&'a Failure> for FailureJson<'a> {
    fn from(failure: &'a Failure) -> Self {
        let error = match failure.exit {
            Exit::Usage => "usage",
            Exit::Refused => "refused",
            Exit::Unavailable => "unavailable",
            Exit::NotAcquired => "not_acquired",
            Exit::Lost => "lost",
            Exit::Ok | Exit::Internal | Exit::Of(_) => "internal",
        };
        Self { error, may_have_happened: failure.in_doubt, message: &failure.message }
    }
}

/// Prints a failure and returns the exit code.
pub fn report(result: Result<Exit, Failure>) -> ExitCode {
    match (result, output::lost()) {
        (Ok(Exit::Ok), Some(error)) => {
            note(&format!("leasehold: succeeded, but cannot write to standard output: {error}"));
            Exit::Internal.into()
        }
        (Ok(exit), _) => exit.into(),
        (Err(failure), _) => {
            note(&format!("leasehold: {}", failure.message));
            if FOR_PROGRAMS.load(Ordering::Relaxed)
                && let Ok(line) = serde_json::to_string(&FailureJson::from(&failure))
            {
                note(&line);
            }
            failure.exit.into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_cluster_calls_a_field_is_told_as_the_flag() {
        let told = in_terms_of_flags;
        assert_eq!(told("ttl_ms", "ttl_ms: 5 is not between 100 and 9"), "--ttl: 5ms is not between 100ms and 9ms");
        assert_eq!(told("locks[0].name", "locks[0].name: must not be empty"), "NAME: must not be empty");
        assert_eq!(told("locks[1].name", "locks[1].name: is named twice"), "NAME 2: is named twice");
        assert_eq!(told("locks[0].permits", "locks[0].permits: 4 is above"), "--permits: 4 is above");
        assert_eq!(told("namespaces[1]", "namespaces[1]: has two *"), "--namespace: has two *");
        assert_eq!(told("request_id", "request_id: is bad"), "request_id: is bad");
    }
}
