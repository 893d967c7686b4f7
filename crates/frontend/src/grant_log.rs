//! Logs every grant, its delivery and its end at the trace level. `leasehold chaos` builds its timeline from these lines.

use leasehold_state_machine::{Event, EventKind, GrantOutcome, LossReason};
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
            EventKind::Granted { grant, .. } => grant.grants.iter().for_each(|grant| {
                let (namespace, lock, token) = (&**namespace, &grant.name, grant.token.0);
                trace!(target: GRANT_LOG_TARGET, namespace, lock, token, "granted");
            }),
            EventKind::GrantEnded { token, reason: LossReason::Expired | LossReason::Forced, .. } => {
                trace!(target: GRANT_LOG_TARGET, token = token.0, "lost");
            }
            EventKind::GrantEnded { token, .. } | EventKind::Converted { old_token: token, .. } => {
                trace!(target: GRANT_LOG_TARGET, token = token.0, "released");
            }
            _ => {}
        }
    }
}

/// Call this before the response is sent.
pub(crate) fn log_delivery(granted: &GrantOutcome, client: &ClientContext) {
    if !tracing::enabled!(target: GRANT_LOG_TARGET, Level::TRACE) {
        return;
    }
    let (api, port) = (client.api.name(), client.address.map_or(0, |address| address.port()));
    for grant in granted.grants.iter() {
        trace!(target: GRANT_LOG_TARGET, token = grant.token.0, ttl_ms = granted.left_ms, api, port, "delivered");
    }
}
