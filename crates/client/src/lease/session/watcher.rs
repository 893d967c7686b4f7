//! The task that watches a session. It tells guards when the cluster has ended a single lock, or the session.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::watch_request::Target;
use tokio_util::sync::CancellationToken;

use super::tracked::Tracked;
use crate::error::Error;
use crate::lease::inner::Inner;
use crate::runtime::sleep;
use crate::wire::backoff::jitter;
use crate::wire::feed::{Feed, WatchItem};

/// The pause before a refused watch is tried again, because a node has room for only so many. Meanwhile, reads replace
/// the watch.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Watches until the session is lost, or until `stop`.
pub(super) async fn watch(inner: Arc<Inner>, tracked: Arc<Tracked>, stop: CancellationToken) {
    tokio::select! {
        () = stop.cancelled() => {}
        () = tracked.lease.lost().cancelled() => {}
        () = follow(&inner, &tracked) => {}
    }
}

async fn follow(inner: &Arc<Inner>, tracked: &Tracked) {
    let target = Some(Target::Session(tracked.lease.lease.0.clone()));
    let mut pause = REFUSED_PAUSE;
    loop {
        let mut feed = Feed::new(inner.connection.clone(), tracked.namespace.clone(), target.clone(), None);
        let error = loop {
            tokio::select! {
                () = tracked.lease.in_doubt.notified() => compare(inner, tracked).await,
                item = feed.next() => match item {
                    Ok(WatchItem::Event(event)) => tracked.take_in(&event),
                    // The watch has not told what happened before this, or in the gap.
                    Ok(WatchItem::Started { .. } | WatchItem::Gap { .. }) => compare(inner, tracked).await,
                    Ok(WatchItem::Progress(_)) => {}
                    Err(error) => break error,
                }
            }
        };
        if error == Error::Closed {
            return;
        }
        tracing::debug!(session = %tracked.lease.lease, %error, "request to watch a session was rejected");
        // Renewals tell of locks that were ended by force, but not of those that were released by their tokens.
        compare(inner, tracked).await;
        let mut over = pin!(sleep(jitter(pause)));
        loop {
            tokio::select! {
                () = &mut over => break,
                () = tracked.lease.in_doubt.notified() => compare(inner, tracked).await,
            }
        }
        pause = (pause * 2).min(REFUSED_PAUSE_MAX);
    }
}

/// Reads what the session holds, and tells the guards of what it no longer holds.
async fn compare(inner: &Inner, tracked: &Tracked) {
    // These were granted before the read is sent. So a linearizable read shows them, unless they have ended.
    let live = tracked.live();
    if live.is_empty() {
        return;
    }
    let session = &tracked.lease.lease;
    let answer = Inner::persist(|| inner.get_session(session)).await;
    let Some(info) = answer.session else {
        return tracked.lease.ended(answer.reason());
    };
    let held: BTreeSet<u64> = info.grants.iter().map(|grant| grant.token).collect();
    for (token, grants) in live {
        let name = grants.grants.iter().find(|grant| grant.token == token).map(|grant| grant.name.as_str());
        let Some(name) = name.filter(|_| !held.contains(&token.0)) else { continue };
        // The list has a limit, and it does not say why a grant has ended.
        if let Some(loss) = inner.look_for_loss(&tracked.namespace, name, token).await {
            tracked.found_missing(token, loss);
        }
    }
}
