//! The task that watches a session. It tells guards when the cluster has ended a single lock, or the session.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::watch_request::Target;
use tokio_util::sync::CancellationToken;

use super::tracker::GrantTracker;
use crate::error::Error;
use crate::lease::inner::Inner;
use crate::runtime::sleep;
use crate::wire::backoff::jitter;
use crate::wire::feed::{WatchFeed, WatchItem};

/// The pause before a refused watch is tried again, because a node has room for only so many. Meanwhile, reads replace
/// the watch.
const REJECTED_BACKOFF_MIN: Duration = Duration::from_secs(1);
const REJECTED_BACKOFF_MAX: Duration = Duration::from_secs(30);

/// Watches until the session is lost, or until `stop`.
pub(super) async fn watch_session(inner: Arc<Inner>, tracker: Arc<GrantTracker>, stop: CancellationToken) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = tracker.lease.loss_token().cancelled() => {}
        () = watch_loop(&inner, &tracker) => {}
    }
}

async fn watch_loop(inner: &Arc<Inner>, tracker: &GrantTracker) {
    let target = Some(Target::Session(tracker.lease.id.0.clone()));
    let mut backoff = REJECTED_BACKOFF_MIN;
    loop {
        let mut feed = WatchFeed::new(inner.connection.clone(), tracker.namespace.clone(), target.clone(), None);
        let error = loop {
            tokio::select! {
                () = tracker.lease.recheck_grants.notified() => reconcile(inner, tracker).await,
                item = feed.next() => match item {
                    Ok(WatchItem::Event(event)) => tracker.handle_event(&event),
                    // The watch has not told what happened before this, or in the gap.
                    Ok(WatchItem::Started { .. } | WatchItem::Gap { .. }) => reconcile(inner, tracker).await,
                    Ok(WatchItem::Progress(_)) => {}
                    Err(error) => break error,
                }
            }
        };
        if error == Error::Closed {
            return;
        }
        tracing::debug!(session = %tracker.lease.id, %error, "request to watch a session was rejected");
        // Renewals tell of locks that were ended by force, but not of those that were released by their tokens.
        reconcile(inner, tracker).await;
        let mut backoff_timer = pin!(sleep(jitter(backoff)));
        loop {
            tokio::select! {
                () = &mut backoff_timer => break,
                () = tracker.lease.recheck_grants.notified() => reconcile(inner, tracker).await,
            }
        }
        backoff = (backoff * 2).min(REJECTED_BACKOFF_MAX);
    }
}

/// Reads what the session holds, and tells the guards of what it no longer holds.
async fn reconcile(inner: &Inner, tracker: &GrantTracker) {
    // These were granted before the read is sent. So a linearizable read shows them, unless they have ended.
    let live = tracker.live_grants();
    if live.is_empty() {
        return;
    }
    let session = &tracker.lease.id;
    let response = Inner::retry_until_ok(|| inner.get_session(session)).await;
    let Some(info) = response.session else {
        return tracker.lease.mark_ended(response.reason());
    };
    let held: BTreeSet<u64> = info.grants.iter().map(|grant| grant.token).collect();
    for (token, grants) in live {
        let name = grants.grants.iter().find(|grant| grant.token == token).map(|grant| grant.name.as_str());
        let Some(name) = name.filter(|_| !held.contains(&token.0)) else { continue };
        // The list has a limit, and it does not say why a grant has ended.
        if let Some(loss) = inner.check_for_loss(&tracker.namespace, name, token).await {
            tracker.record_missing(token, loss);
        }
    }
}
