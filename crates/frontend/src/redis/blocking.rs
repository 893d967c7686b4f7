//! `BLPOP` on the signal list of python-redis-lock. No list is stored: the command returns once the lock is free.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use leasehold_consensus::clock::{deadline_after, time_until};
use leasehold_proto::v1::WatchRequest;
use leasehold_proto::v1::watch_request::Target;
use leasehold_state_machine::{FencingToken, HolderSummary};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::CallError;
use crate::redis::errors::Result;
use crate::redis::execute::{CommandContext, keys_to_lock_names};

/// No event reports that a lock delay has ended, or that the client has disconnected.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Lets each release wake one waiter on this node, as one list item would. The library restarts its timeout whenever
/// it is woken, so waking all waiters would keep them from timing out.
#[derive(Default)]
pub(super) struct ReleaseSignals(Mutex<VecDeque<(FencingToken, Instant)>>);

impl ReleaseSignals {
    /// Claims the end of a grant. The claim expires, because the woken client may never acquire the lock.
    fn try_claim(&self, ended: FencingToken) -> bool {
        let mut claims = self.0.lock();
        let expired = claims.partition_point(|(_, until)| time_until(*until).is_zero());
        claims.drain(..expired);
        let is_unclaimed = claims.iter().all(|(token, _)| *token != ended);
        claims.extend(is_unclaimed.then(|| (ended, deadline_after(RECHECK_INTERVAL))));
        is_unclaimed
    }
}

/// Returns false if the timeout passes first, or the client disconnects.
pub(super) async fn wait_until_free(
    context: &CommandContext<'_>,
    key: &Bytes,
    timeout: Option<Duration>,
) -> Result<bool> {
    let namespace = &context.account.namespace;
    let name = keys_to_lock_names(std::slice::from_ref(key))?.remove(0);
    let request = WatchRequest { namespace: namespace.clone(), target: Some(Target::Name(name.clone())), after: None };
    let mut watch = match context.server.reads.watch(request, context.timing, context.identity).await {
        Err(CallError::Stopping) => return Ok(true),
        watch => watch?,
    };
    let try_wake = || {
        let state = context.server.call_context.state();
        let last_loss = || state.get_lock_truncated(namespace, &name, 0)?.last_lost;
        state.holder_summary(namespace, &name) == HolderSummary::Free
            && state.waiter_count(namespace, &name) == 0
            && last_loss().is_none_or(|loss| context.server.release_signals.try_claim(loss.token))
    };
    while !try_wake() {
        let waited = deadline_after(Duration::ZERO).duration_since(context.timing.started_at());
        let left = timeout.map_or(RECHECK_INTERVAL, |timeout| timeout.saturating_sub(waited));
        if left.is_zero() || !context.stream.is_client_waiting() {
            return Ok(false);
        }
        match tokio::time::timeout(left.min(RECHECK_INTERVAL), watch.next()).await {
            // The library raises an error reply, whereas a signal makes it retry its acquire.
            Ok(Err(CallError::Stopping | CallError::WatchLeaderLost)) => break,
            Ok(Err(error)) => return Err(error.into()),
            Ok(Ok(_)) | Err(_) => {}
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn release_wakes_a_second_waiter_only_after_the_first_claim_expires() {
        let signals = ReleaseSignals::default();
        assert_eq!([1, 1, 2].map(|token| signals.try_claim(FencingToken(token))), [true, false, true]);
        tokio::time::advance(RECHECK_INTERVAL).await;
        assert!(signals.try_claim(FencingToken(1)));
    }
}
