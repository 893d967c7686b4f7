//! Logs every request for a lock, its wait, its grant, its delivery and its end at the trace level. `leasehold chaos`
//! builds its timeline from these lines.

use leasehold_state_machine::{Acquire, Deadlock, Event, EventKind, GrantOutcome, GrantedLock, LossReason, Mode, Wait};
use tracing::{Level, trace};

use crate::auth::ClientContext;

/// The log target of these lines.
pub const GRANT_LOG_TARGET: &str = "leasehold::grants";

pub(crate) fn log_applied(events: &[Event]) {
    if !tracing::enabled!(target: GRANT_LOG_TARGET, Level::TRACE) {
        return;
    }
    for Event { namespace, kind, .. } in events {
        match kind {
            EventKind::Queued { request, .. } => trace!(target: GRANT_LOG_TARGET, %request, "queued"),
            EventKind::WaitEnded { request, .. } => trace!(target: GRANT_LOG_TARGET, %request, "dequeued"),
            EventKind::Granted { request, grant, .. } => {
                for GrantedLock { name: lock, mode, token, slots } in grant.grants.iter() {
                    let (namespace, token, shared) = (&**namespace, token.0, *mode == Mode::Shared);
                    let (slot, min_hold_ms) = (slots.first().filter(|_| slots.len() == 1), grant.min_hold_ms);
                    trace!(target: GRANT_LOG_TARGET, %request, namespace, lock, token, shared, slot, min_hold_ms, "granted");
                }
            }
            EventKind::GrantEnded { token, reason: reason @ (LossReason::Expired | LossReason::Forced), .. } => {
                trace!(target: GRANT_LOG_TARGET, token = token.0, forced = *reason == LossReason::Forced, "lost");
            }
            EventKind::GrantEnded { token, .. } | EventKind::Converted { old_token: token, .. } => {
                trace!(target: GRANT_LOG_TARGET, token = token.0, "released");
            }
            _ => {}
        }
    }
}

/// Call this before the request is submitted.
pub(crate) fn log_request(acquire: &Acquire, client: &ClientContext) {
    if !tracing::enabled!(target: GRANT_LOG_TARGET, Level::TRACE) {
        return;
    }
    let Acquire { request, namespace, lock_delay_ms, .. } = acquire;
    let ((api, port), is_try) = (api_and_port(client), acquire.wait == Wait::Try);
    for lock in acquire.locks.iter().map(|lock| &lock.name) {
        trace!(target: GRANT_LOG_TARGET, %request, namespace, lock, lock_delay_ms, is_try, api, port, "requested");
    }
}

/// Logs a try-lock that was denied without becoming a request.
pub(crate) fn log_denial(namespace: &str, lock: &str, client: &ClientContext) {
    let (api, port) = api_and_port(client);
    let request = format_args!("{port} {lock}");
    trace!(target: GRANT_LOG_TARGET, %request, namespace, lock, lock_delay_ms = 0, is_try = true, api, port, "requested");
}

pub(crate) fn log_deadlock(deadlock: &Deadlock) {
    let locks = || deadlock.cycle.iter().map(|step| step.name.as_str()).collect::<Vec<_>>().join(", ");
    trace!(target: GRANT_LOG_TARGET, locks = locks(), "deadlock");
}

/// Call this before the response is sent.
pub(crate) fn log_delivery(granted: &GrantOutcome, client: &ClientContext) {
    if !tracing::enabled!(target: GRANT_LOG_TARGET, Level::TRACE) {
        return;
    }
    let (api, port) = api_and_port(client);
    for grant in granted.grants.iter() {
        trace!(target: GRANT_LOG_TARGET, token = grant.token.0, ttl_ms = granted.left_ms, api, port, "delivered");
    }
}

fn api_and_port(client: &ClientContext) -> (&'static str, u16) {
    (client.api.name(), client.address.map_or(0, |address| address.port()))
}
