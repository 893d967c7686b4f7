//! The audit log. It has one line for each administrative action, whether or not the action succeeded, and records
//! calls that were denied for lack of permission.

use std::num::NonZeroU64;
use std::time::Duration;

use leasehold_consensus::AUDIT_TARGET;
use leasehold_consensus::clock::Clock;
use leasehold_proto::v1::CancelWaitersRequest;
use leasehold_state_machine::{
    ChangeAccess, ChangeLimits, ChangeSetting, ForceRelease, ForeignGrant, LimitChange, RedisMove, Setting, StoredLimit,
};
use parking_lot::Mutex;
use tracing::field::display;
use tracing::info;

use super::ClientContext;
use crate::error::{CallError, CallResult, status};

/// Rate limit for lines about failed calls, so that a client that keeps retrying cannot fill the disk.
const FAILURE_LINES_PER_SECOND: u32 = 20;
/// Maximum length of each string logged for a failed call. Large enough for a lock name of the default maximum length.
const TEXT_BYTES_MAX: usize = 512;

/// An administrative action that is recorded in the audit log.
#[derive(Debug)]
pub(crate) enum AuditAction {
    ForceRelease(ForceRelease),
    CancelWaiters(CancelWaitersRequest),
    /// Any other call that ends, converts or shortens the lock of another principal.
    OverrideOwner {
        call: &'static str,
        grant: ForeignGrant,
    },
    Init,
    ShortenGracePeriod {
        length_ms: u64,
    },
    /// The target level, or `None` for the highest level that all members support.
    RaiseLevel(Option<u32>),
    RemoveNode(u64),
    /// The target node, or `None` for the most suitable follower.
    TransferLeader(Option<u64>),
    SetLimits(ChangeLimits),
    ChangeAccess(ChangeAccess),
    ChangeSetting(ChangeSetting),
    /// The new record, and the requested minimum of the next fencing token.
    SetRedisMove(RedisMove, Option<NonZeroU64>),
}

/// An audited action in progress. If the guard is dropped before `finish`, the result is logged as unknown.
#[derive(Debug)]
pub(crate) struct AuditGuard {
    client: ClientContext,
    /// `None` if the client is anonymous.
    principal_name: Option<String>,
    /// Whether the client has the cluster secret, or the `admin` role in any namespace.
    is_admin: bool,
    action: AuditAction,
    is_finished: bool,
}

impl AuditGuard {
    pub(crate) fn new(client: ClientContext, name: Option<String>, is_admin: bool, action: AuditAction) -> Self {
        Self { client, principal_name: name, is_admin, action, is_finished: false }
    }

    /// Writes the audit line, and returns `result`. `label` describes a successful result in one word.
    pub(crate) fn finish<T>(mut self, result: CallResult<T>, label: impl FnOnce(&T) -> &'static str) -> CallResult<T> {
        self.is_finished = true;
        match &result {
            Ok(result) => self.write(label(result), None, None),
            Err(error) => {
                let is_denied = error.denial_reason().is_some();
                // A denied force-release is already counted by its call handler.
                if is_denied && !matches!(self.action, AuditAction::ForceRelease(_)) {
                    crate::metrics::DENIED_CALLS.increment(self.client.api);
                }
                self.write_failure(status::reason(error), &error.to_string(), is_denied);
            }
        }
        result
    }

    /// Like `finish`, but a call without an effect counts as a failure, because it can be repeated without end.
    pub(crate) fn finish_override(mut self, has_effect: CallResult<bool>) {
        if matches!(has_effect, Ok(false)) {
            self.is_finished = true;
            return self.write_failure("no_effect", "the lock is unchanged", false);
        }
        let _logged = self.finish(has_effect, |_| "done");
    }

    /// Logs a failure. Any client can cause failures, so they are rate-limited. The exception is an admin's failure
    /// other than a denial, which is always logged because the action may have been applied.
    fn write_failure(&self, result: &str, why: &str, is_denied: bool) {
        if self.is_admin && !is_denied {
            self.write(result, Some(why), None);
        } else if let Some(left_out) = admit_failure_line() {
            self.write(result, Some(why), left_out);
        }
    }

    /// Writes the audit line. `left_out` is the number of lines that the rate limit suppressed before it.
    fn write(&self, result: &str, why: Option<&str>, left_out: Option<u64>) {
        let (api, peer, caller) =
            (self.client.api.name(), self.client.address.map(display), self.principal_name.as_deref());
        // The strings of a successful action have passed validation, so they need no truncation.
        let truncate_if_failed = |text: &str| if why.is_some() { truncate_text(text) } else { text.to_owned() };
        let why = why.map(truncate_text);
        match &self.action {
            AuditAction::ForceRelease(ForceRelease { namespace, name, token, reason }) => {
                let (act, lock, token, reason) =
                    ("force_release", truncate_if_failed(name), token.0, truncate_if_failed(reason));
                info!(target: AUDIT_TARGET, act, api, peer, caller, namespace, lock, token, reason, result, why, left_out);
            }
            AuditAction::CancelWaiters(CancelWaitersRequest { namespace, name, owner }) => {
                let (act, lock, owner) = ("cancel_waiters", truncate_text(name), truncate_text(owner));
                info!(target: AUDIT_TARGET, act, api, peer, caller, namespace, lock, owner, result, why, left_out);
            }
            AuditAction::OverrideOwner { call, grant: ForeignGrant { owner, namespace, lock, token } } => {
                let (act, token) = ("override_owner", token.0);
                info!(target: AUDIT_TARGET, act, api, peer, caller, call, owner, namespace, lock, token, result, why, left_out);
            }
            AuditAction::Init => {
                info!(target: AUDIT_TARGET, act = "init_cluster", api, peer, caller, result, why, left_out);
            }
            AuditAction::ShortenGracePeriod { length_ms } => {
                info!(target: AUDIT_TARGET, act = "shorten_grace_period", api, peer, caller, length_ms, result, why, left_out);
            }
            AuditAction::RaiseLevel(level) => {
                info!(target: AUDIT_TARGET, act = "raise_level", api, peer, caller, level, result, why, left_out);
            }
            AuditAction::RemoveNode(node) => {
                info!(target: AUDIT_TARGET, act = "remove_node", api, peer, caller, node, result, why, left_out);
            }
            AuditAction::TransferLeader(node) => {
                info!(target: AUDIT_TARGET, act = "transfer_leader", api, peer, caller, node, result, why, left_out);
            }
            AuditAction::SetLimits(ChangeLimits { namespace, changes }) => {
                let value = |change: &LimitChange| change.value.map_or("default".to_owned(), |value| value.to_string());
                let limits = changes.iter().map(|change| format!("{}={}", change.limit.name(), value(change)));
                let (act, limits) = ("set_limits", truncate_if_failed(&limits.collect::<Vec<_>>().join(" ")));
                info!(target: AUDIT_TARGET, act, api, peer, caller, namespace, limits, result, why, left_out);
            }
            AuditAction::ChangeSetting(change) => {
                let (ChangeSetting::Set(setting) | ChangeSetting::Remove(setting)) = change;
                let is_set = matches!(change, ChangeSetting::Set(_));
                match setting {
                    Setting::RedisDatabase { database, namespace } => {
                        let act = if is_set { "redis_map" } else { "redis_unmap" };
                        info!(target: AUDIT_TARGET, act, api, peer, caller, database, namespace, result, why, left_out);
                    }
                    Setting::Tracked(tracked) => {
                        let act = if is_set { "track" } else { "untrack" };
                        let (namespace, pattern) = (&tracked.namespace, truncate_text(&tracked.pattern));
                        let metrics = is_set.then_some(!tracked.without_metrics);
                        let [expect_every_ms, held_max_ms, wait_max_ms] =
                            [tracked.expect_every_ms, tracked.held_max_ms, tracked.wait_max_ms].map(NonZeroU64::new);
                        info!(
                            target: AUDIT_TARGET, act, api, peer, caller, namespace, pattern, metrics,
                            expect_every_ms, held_max_ms, wait_max_ms, result, why, left_out
                        );
                    }
                    Setting::RateLimit { principal: name, per_second } => {
                        let act = if is_set { "set_rate_limit" } else { "remove_rate_limit" };
                        let per_second = is_set.then_some(per_second);
                        info!(target: AUDIT_TARGET, act, api, peer, caller, name, per_second, result, why, left_out);
                    }
                    Setting::Semaphore { namespace, name, limit: StoredLimit { slot_count, excluded } } => {
                        let act = if is_set { "set_semaphore" } else { "unset_semaphore" };
                        let (lock, limit) = (truncate_if_failed(name), is_set.then_some(slot_count));
                        let exclude = (!excluded.is_empty()).then(|| truncate_if_failed(&format!("{excluded:?}")));
                        info!(target: AUDIT_TARGET, act, api, peer, caller, namespace, lock, limit, exclude, result, why, left_out);
                    }
                    // No call can change these.
                    Setting::MetricsKey(_) | Setting::DaprAppIdRequired => {}
                }
            }
            AuditAction::SetRedisMove(RedisMove { namespace, user, owner, is_closed, .. }, token_min) => {
                let (act, user) = (if *is_closed { "redis_close" } else { "redis_open" }, truncate_if_failed(user));
                info!(target: AUDIT_TARGET, act, api, peer, caller, namespace, user, side = ?owner, token_min, result, why, left_out);
            }
            AuditAction::ChangeAccess(change) => {
                let (act, name, rights) = access_change_fields(change);
                let (name, rights) = (name.map(truncate_if_failed), rights.as_deref().map(truncate_if_failed));
                info!(target: AUDIT_TARGET, act, api, peer, caller, name, rights, result, why, left_out);
            }
        }
    }
}

impl Drop for AuditGuard {
    fn drop(&mut self) {
        if !self.is_finished {
            self.write_failure("unknown", "the client disconnected before the response was sent", false);
        }
    }
}

/// Truncates a string from a failed request to [`TEXT_BYTES_MAX`], and appends its original length.
fn truncate_text(text: &str) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text.to_owned();
    }
    let start = (0..=TEXT_BYTES_MAX).rev().find_map(|end| text.get(..end)).unwrap_or_default();
    format!("{start}… ({} bytes)", text.len())
}

/// Returns the action, principal name and permissions to log for an access change. Never includes tokens or token
/// hashes.
fn access_change_fields(change: &ChangeAccess) -> (&'static str, Option<&str>, Option<String>) {
    match change {
        ChangeAccess::Grant { name, role, namespaces, .. } => {
            ("access_grant", Some(name), Some(format!("{role} in {}", namespaces.join(" "))))
        }
        ChangeAccess::RegisterPassword { name, namespaces, .. } => {
            ("access_configured", Some(name), Some(format!("use in {}", namespaces.join(" "))))
        }
        ChangeAccess::Rotate { name, .. } => ("access_rotate", Some(name), None),
        ChangeAccess::FinishRotation { name } => ("access_drop_old", Some(name), None),
        ChangeAccess::Revoke { name } => ("access_revoke", Some(name), None),
        ChangeAccess::RequireToken { enabled: true } => ("access_require_on", None, None),
        ChangeAccess::RequireToken { enabled: false } => ("access_require_off", None, None),
    }
}

/// Logs and counts a call that was denied for lack of permission.
pub(crate) fn log_denial(caller: &ClientContext, call: &'static str, why: &CallError) {
    crate::metrics::DENIED_CALLS.increment(caller.api);
    let Some(left_out) = admit_failure_line() else { return };
    let (api, peer, result) = (caller.api.name(), caller.address.map(display), status::reason(why));
    let denial = if let CallError::Denied(denial) = why { Some(denial) } else { None };
    let caller = denial.and_then(|denial| denial.principal.as_deref());
    let namespace = denial.and_then(|denial| denial.namespace.as_deref());
    let lock = denial.and_then(|denial| denial.lock.as_deref()).map(truncate_text);
    info!(target: AUDIT_TARGET, act = "refused", api, peer, caller, call, namespace, lock, result, why = %why, left_out);
}

/// Returns `None` if the rate limit suppresses this line. Otherwise returns the number of lines suppressed before it,
/// if any.
fn admit_failure_line() -> Option<Option<u64>> {
    LINE_LIMITER.lock().admit(Clock::system().monotonic()).map(|left_out| (left_out > 0).then_some(left_out))
}

static LINE_LIMITER: Mutex<LineLimiter> =
    Mutex::new(LineLimiter { current_second: 0, lines_written: 0, lines_suppressed: 0 });

/// Limits the number of lines about failed calls per second.
#[derive(Debug)]
struct LineLimiter {
    current_second: u64,
    lines_written: u32,
    lines_suppressed: u64,
}

impl LineLimiter {
    /// Returns the number of lines suppressed since the last admitted one, or `None` if this line is suppressed too.
    fn admit(&mut self, now: Duration) -> Option<u64> {
        if now.as_secs() != self.current_second {
            (self.current_second, self.lines_written) = (now.as_secs(), 0);
        }
        if self.lines_written >= FAILURE_LINES_PER_SECOND {
            self.lines_suppressed += 1;
            return None;
        }
        self.lines_written += 1;
        Some(std::mem::take(&mut self.lines_suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denial_lines_are_rate_limited_and_suppressed_count_is_reported() {
        let mut limiter = LineLimiter { current_second: 0, lines_written: 0, lines_suppressed: 0 };
        let at = |seconds| Duration::from_secs(seconds);
        let written = (0..100).filter_map(|_| limiter.admit(at(7))).count();
        assert_eq!(written, FAILURE_LINES_PER_SECOND as usize);
        assert_eq!((limiter.admit(at(8)), limiter.admit(at(8))), (Some(80), Some(0)));
    }
}
