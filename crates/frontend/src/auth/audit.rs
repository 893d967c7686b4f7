//! Lines in the log that say who changed the cluster: one for each act, also for one that was refused. Calls that were
//! refused for want of a right have lines, too.

use std::time::Duration;

use leasehold_consensus::AUDIT;
use leasehold_consensus::clock::Clock;
use leasehold_state_machine::{ChangeAccess, ChangeLimits, ForceRelease, LimitChange};
use parking_lot::Mutex;
use tracing::field::display;
use tracing::info;

use super::Caller;
use crate::error::{CallError, status};

/// The most lines about refused calls in one second. A client that tries again and again must not fill the disk.
const DENIED_PER_SECOND: u32 = 20;
/// The most bytes of one text in the line of a failed call. A lock name of the default maximum length fits.
const TEXT_BYTES_MAX: usize = 512;

/// What is done to the cluster.
#[derive(Debug)]
pub(crate) enum Act {
    ForceRelease(ForceRelease),
    /// Without a level, to the highest that all members support.
    RaiseLevel(Option<u32>),
    RemoveNode(u64),
    /// Without a node, to the best follower.
    TransferLeader(Option<u64>),
    SetLimits(ChangeLimits),
    ChangeAccess(ChangeAccess),
}

/// An act that began. If its call breaks off, nobody has heard of its end, and the line says so.
#[derive(Debug)]
pub(crate) struct Begun {
    caller: Caller,
    /// Who has the caller's token. None: it has none.
    name: Option<String>,
    /// Whether the client has the secret, or the role `admin` in any namespace.
    is_admin: bool,
    act: Act,
    ended: bool,
}

impl Begun {
    pub(crate) fn new(caller: Caller, name: Option<String>, is_admin: bool, act: Act) -> Self {
        Self { caller, name, is_admin, act, ended: false }
    }

    /// Writes the line. `done` says in a word what came of it.
    pub(crate) fn end<T>(mut self, result: &Result<T, CallError>, done: impl FnOnce(&T) -> &'static str) {
        self.ended = true;
        match result {
            Ok(result) => self.write(done(result), None, None),
            Err(error) => {
                let is_denied = error.denied().is_some();
                // A forced release is counted with its call.
                if is_denied && !matches!(self.act, Act::ForceRelease(_)) {
                    crate::metrics::DENIED.count(self.caller.door);
                }
                self.write_failure(status::reason(error), &error.to_string(), is_denied);
            }
        }
    }

    /// Anybody can cause failures, so their lines are rate-limited. A failure of an admin that is not a denial is
    /// always logged, because the act may have been applied.
    fn write_failure(&self, result: &str, why: &str, is_denied: bool) {
        if self.is_admin && !is_denied {
            self.write(result, Some(why), None);
        } else if let Some(left_out) = next_line() {
            self.write(result, Some(why), left_out);
        }
    }

    fn write(&self, result: &str, why: Option<&str>, left_out: Option<u64>) {
        let (door, peer, caller) = (self.caller.door.name(), self.caller.address.map(display), self.name.as_deref());
        // The texts of an act that succeeded have passed validation.
        let shown = |text: &str| if why.is_some() { truncated(text) } else { text.to_owned() };
        let why = why.map(truncated);
        match &self.act {
            Act::ForceRelease(ForceRelease { namespace, name, token, reason }) => {
                let (act, lock, token, reason) = ("force_release", shown(name), token.0, shown(reason));
                info!(target: AUDIT, act, door, peer, caller, namespace, lock, token, reason, result, why, left_out);
            }
            Act::RaiseLevel(level) => {
                info!(target: AUDIT, act = "raise_level", door, peer, caller, level, result, why, left_out);
            }
            Act::RemoveNode(node) => {
                info!(target: AUDIT, act = "remove_node", door, peer, caller, node, result, why, left_out);
            }
            Act::TransferLeader(node) => {
                info!(target: AUDIT, act = "transfer_leader", door, peer, caller, node, result, why, left_out);
            }
            Act::SetLimits(ChangeLimits { namespace, changes }) => {
                let value = |change: &LimitChange| change.value.map_or("default".to_owned(), |value| value.to_string());
                let limits = changes.iter().map(|change| format!("{}={}", change.limit.name(), value(change)));
                let (act, limits) = ("set_limits", shown(&limits.collect::<Vec<_>>().join(" ")));
                info!(target: AUDIT, act, door, peer, caller, namespace, limits, result, why, left_out);
            }
            Act::ChangeAccess(change) => {
                let (act, name, rights) = in_words(change);
                let (name, rights) = (name.map(shown), rights.as_deref().map(shown));
                info!(target: AUDIT, act, door, peer, caller, name, rights, result, why, left_out);
            }
        }
    }
}

impl Drop for Begun {
    fn drop(&mut self) {
        if !self.ended {
            self.write_failure("unknown", "the client disconnected before the response was sent", false);
        }
    }
}

/// Cuts a text from a failed request to [`TEXT_BYTES_MAX`], and notes its full length.
fn truncated(text: &str) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text.to_owned();
    }
    let start = (0..=TEXT_BYTES_MAX).rev().find_map(|end| text.get(..end)).unwrap_or_default();
    format!("{start}… ({} bytes)", text.len())
}

/// What a change of access does, to whom, and which rights it gives. It has no tokens, and no hashes of them.
fn in_words(change: &ChangeAccess) -> (&'static str, Option<&str>, Option<String>) {
    match change {
        ChangeAccess::Grant { name, role, namespaces, .. } => {
            ("access_grant", Some(name), Some(format!("{role} in {}", namespaces.join(" "))))
        }
        ChangeAccess::Configured { name, namespaces, .. } => {
            ("access_configured", Some(name), Some(format!("use in {}", namespaces.join(" "))))
        }
        ChangeAccess::Rotate { name, .. } => ("access_rotate", Some(name), None),
        ChangeAccess::DropOld { name } => ("access_drop_old", Some(name), None),
        ChangeAccess::Revoke { name } => ("access_revoke", Some(name), None),
        ChangeAccess::Require { on: true } => ("access_require_on", None, None),
        ChangeAccess::Require { on: false } => ("access_require_off", None, None),
    }
}

/// Writes a line about a call that was refused for want of a right, and counts it.
pub(crate) fn denied(caller: &Caller, call: &'static str, why: &CallError) {
    crate::metrics::DENIED.count(caller.door);
    let Some(left_out) = next_line() else { return };
    let (door, peer, result) = (caller.door.name(), caller.address.map(display), status::reason(why));
    let denial = if let CallError::Denied(denial) = why { Some(denial) } else { None };
    let caller = denial.and_then(|denial| denial.principal.as_deref());
    let namespace = denial.and_then(|denial| denial.namespace.as_deref());
    let lock = denial.and_then(|denial| denial.lock.as_deref()).map(truncated);
    info!(target: AUDIT, act = "refused", door, peer, caller, call, namespace, lock, result, why = %why, left_out);
}

/// None: the rate limit drops this line. Otherwise the number of lines dropped before it, if there were any.
fn next_line() -> Option<Option<u64>> {
    LINES.lock().next(Clock::system().monotonic()).map(|left_out| (left_out > 0).then_some(left_out))
}

static LINES: Mutex<Lines> = Mutex::new(Lines { second: 0, written: 0, left_out: 0 });

/// The lines about refused calls in the present second.
#[derive(Debug)]
struct Lines {
    second: u64,
    written: u32,
    left_out: u64,
}

impl Lines {
    /// Whether there is room for one more line. It tells how many were left out before it.
    fn next(&mut self, now: Duration) -> Option<u64> {
        if now.as_secs() != self.second {
            (self.second, self.written) = (now.as_secs(), 0);
        }
        if self.written >= DENIED_PER_SECOND {
            self.left_out += 1;
            return None;
        }
        self.written += 1;
        Some(std::mem::take(&mut self.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_calls_do_not_fill_the_log() {
        let mut lines = Lines { second: 0, written: 0, left_out: 0 };
        let at = |seconds| Duration::from_secs(seconds);
        let written = (0..100).filter_map(|_| lines.next(at(7))).count();
        assert_eq!(written, DENIED_PER_SECOND as usize);
        assert_eq!((lines.next(at(8)), lines.next(at(8))), (Some(80), Some(0)));
    }
}
