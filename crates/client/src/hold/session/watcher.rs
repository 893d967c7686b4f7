//! The task that watches a session, and notifies guards when the cluster ends an individual grant or the whole session.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::watch_request::Target;
use tokio_util::sync::CancellationToken;

use super::tracker::GrantTracker;
use crate::connection::backoff::jitter;
use crate::connection::resumable_watch::{ResumableWatch, WatchItem};
use crate::error::Error;
use crate::hold::inner::ClientInner;
use crate::runtime::sleep;

/// The initial backoff before retrying a rejected watch (nodes limit the number of watches). In the meantime, losses
/// are detected by reading the session.
const WATCH_BACKOFF_MIN: Duration = Duration::from_secs(1);
const WATCH_BACKOFF_MAX: Duration = Duration::from_secs(30);

/// Watches the session until it is lost or `stop` is cancelled.
pub(super) async fn watch_session(inner: Arc<ClientInner>, tracker: Arc<GrantTracker>, stop: CancellationToken) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = tracker.lease.loss_token().cancelled() => {}
        () = watch_loop(&inner, &tracker) => {}
    }
}

async fn watch_loop(inner: &Arc<ClientInner>, tracker: &GrantTracker) {
    let target = Some(Target::Session(tracker.lease.id.0.clone()));
    let mut backoff = WATCH_BACKOFF_MIN;
    loop {
        let feed = ResumableWatch::new(inner.connection().clone(), tracker.namespace.clone(), target.clone(), None);
        let mut feed = feed.for_renewed_session();
        let error = loop {
            tokio::select! {
                () = tracker.lease.recheck_notify.notified() => reconcile_grants(inner, tracker).await,
                item = feed.next() => match item {
                    Ok(WatchItem::Event(event)) => tracker.handle_event(&event),
                    // The watch does not cover events before its start or within a gap.
                    Ok(WatchItem::Started { .. } | WatchItem::Gap { .. }) => reconcile_grants(inner, tracker).await,
                    Ok(WatchItem::Progress(_)) => {}
                    Err(error) => break error,
                }
            }
        };
        if error == Error::Closed {
            return;
        }
        tracing::debug!(session = %tracker.lease.id, %error, "request to watch a session was rejected");
        // Without a watch, read the session: renewals report force-releases, but not that another client released a
        // lock with its fencing token.
        reconcile_grants(inner, tracker).await;
        let mut backoff_timer = pin!(sleep(jitter(backoff)));
        loop {
            tokio::select! {
                () = &mut backoff_timer => break,
                () = tracker.lease.recheck_notify.notified() => reconcile_grants(inner, tracker).await,
            }
        }
        backoff = (backoff * 2).min(WATCH_BACKOFF_MAX);
    }
}

/// Reads the session's grants from the cluster, and notifies the guards of those that are no longer held.
async fn reconcile_grants(inner: &ClientInner, tracker: &GrantTracker) {
    // These were granted before the read is sent, so a linearizable read includes them unless they have ended.
    let live = tracker.live_grants();
    if live.is_empty() {
        return;
    }
    let session = &tracker.lease.id;
    let response = ClientInner::retry_until_ok(|| inner.get_session(session, inner.call_deadline())).await;
    let Some(info) = response.session else { return tracker.lease.mark_ended(response.reason()) };
    let held: BTreeSet<u64> = info.grants.iter().map(|grant| grant.token).collect();
    for (token, grants) in live {
        let name = grants.grants.iter().find(|grant| grant.token == token).map(|grant| grant.name.as_str());
        let Some(name) = name.filter(|_| !held.contains(&token.0)) else { continue };
        // Check the token, because the grant list may be truncated and does not include the loss reason.
        if let Some(loss) = inner.check_for_loss(&tracker.namespace, name, token).await {
            tracker.record_missing_grant(token, loss);
        }
    }
}
