//! `BLPOP` on the signal list of python-redis-lock. No list is stored: the command returns once the lock is free.

use std::time::Duration;

use bytes::Bytes;
use leasehold_consensus::clock::deadline_after;
use leasehold_proto::v1::WatchRequest;
use leasehold_proto::v1::watch_request::Target;
use leasehold_state_machine::HolderSummary;

use crate::redis::errors::Result;
use crate::redis::execute::{CommandContext, keys_to_lock_names};

/// No event reports that a lock delay has ended, or that the client has disconnected.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Returns false if the timeout passes first, or the client disconnects.
pub(super) async fn wait_until_free(
    context: &CommandContext<'_>,
    key: &Bytes,
    timeout: Option<Duration>,
) -> Result<bool> {
    let (calls, namespace) = (&context.server.calls, &context.account.namespace);
    let name = keys_to_lock_names(std::slice::from_ref(key))?.remove(0);
    let request = WatchRequest { namespace: namespace.clone(), target: Some(Target::Name(name.clone())), after: None };
    let mut watch = calls.watch(request, context.timing, context.identity).await?;
    let is_free = || {
        let state = calls.node().state();
        state.holder_summary(namespace, &name) == HolderSummary::Free && state.waiter_count(namespace, &name) == 0
    };
    while !is_free() {
        let waited = deadline_after(Duration::ZERO).duration_since(context.timing.started_at());
        let left = timeout.map_or(RECHECK_INTERVAL, |timeout| timeout.saturating_sub(waited));
        if left.is_zero() || !context.stream.is_client_waiting() {
            return Ok(false);
        }
        if let Ok(message) = tokio::time::timeout(left.min(RECHECK_INTERVAL), watch.next()).await {
            message?;
        }
    }
    Ok(true)
}
