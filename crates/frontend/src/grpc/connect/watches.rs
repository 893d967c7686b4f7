//! The watches of one stream: operations with many answers.
//!
//! A watch has at most one unsent message, and all watches of a stream have at most four. So they go on only as fast as
//! the client reads, and what they cost does not depend on how much happens.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt};
use leasehold_proto::v1;
use tokio_util::sync::CancellationToken;

use crate::auth::ClientContext;
use crate::calls::{AuthorizedWatch, CallHandler, CallTiming};
use crate::error::CallError;

/// Unsent messages of all watches of a stream. While there are so many, no watch is read.
const UNSENT_UPDATES_MAX: usize = 4;

/// The next message of a watch, or why it ended.
pub(super) struct WatchUpdate {
    pub(super) id: u64,
    pub(super) message: Result<v1::WatchResponse, CallError>,
    /// Resumes once the message is sent. None: it was the last one.
    pub(super) watcher: Option<AuthorizedWatch>,
}

/// The next update of one watch. None: the watch was stopped.
type UpdateFuture = Pin<Box<dyn Future<Output = Option<WatchUpdate>> + Send>>;

#[derive(Default)]
pub(super) struct StreamWatches {
    /// The updates that the watches wait for. That of a stopped watch stays until it is polled.
    update_futures: FuturesUnordered<UpdateFuture>,
    unsent: VecDeque<WatchUpdate>,
    /// The watches that have not ended, by operation id.
    active: BTreeMap<u64, CancellationToken>,
}

impl StreamWatches {
    pub(super) fn len(&self) -> usize {
        self.active.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.active.is_empty() && self.unsent.is_empty()
    }

    pub(super) fn has_updates(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Whether [`StreamWatches::wait_for_update`] has something to wait for, and room for it.
    pub(super) fn should_poll(&self) -> bool {
        self.unsent.len() < UNSENT_UPDATES_MAX && !self.update_futures.is_empty()
    }

    /// Begins a watch under an id that no other operation has.
    pub(super) fn start(
        &mut self,
        id: u64,
        calls: Arc<CallHandler>,
        message: v1::WatchRequest,
        time: CallTiming,
        caller: ClientContext,
    ) {
        let stop = CancellationToken::new();
        self.active.insert(id, stop.clone());
        self.push_update_future(stop, async move {
            match calls.watch(message, time, caller).await {
                Ok(watcher) => next_update(id, watcher).await,
                Err(error) => {
                    caller.audit_if_denied(&error, "watch");
                    WatchUpdate { id, message: Err(error), watcher: None }
                }
            }
        });
    }

    /// Goes on with a watch whose message was sent.
    pub(super) fn resume(&mut self, id: u64, watcher: AuthorizedWatch) {
        if let Some(stop) = self.active.get(&id) {
            self.push_update_future(stop.clone(), next_update(id, watcher));
        }
    }

    /// Waits for the next update of any watch.
    pub(super) async fn wait_for_update(&mut self) {
        if let Some(Some(update)) = self.update_futures.next().await {
            self.unsent.push_back(update);
        }
    }

    /// An update to send. Unless it is the last one of its watch, call [`StreamWatches::resume`] after it.
    pub(super) fn take_update(&mut self) -> Option<WatchUpdate> {
        let update = self.unsent.pop_front()?;
        if update.watcher.is_none() {
            self.active.remove(&update.id);
        }
        Some(update)
    }

    /// Ends a watch and drops its unsent update. False: there is no watch of this id, or its end is about to be sent.
    pub(super) fn stop(&mut self, id: u64) -> bool {
        if self.unsent.iter().any(|update| update.id == id && update.watcher.is_none()) {
            return false;
        }
        let Some(stop) = self.active.remove(&id) else { return false };
        stop.cancel();
        self.unsent.retain(|update| update.id != id);
        true
    }

    fn push_update_future(
        &mut self,
        stop: CancellationToken,
        update: impl Future<Output = WatchUpdate> + Send + 'static,
    ) {
        self.update_futures.push(Box::pin(async move {
            let update = stop.run_until_cancelled(update).await;
            // The watch may have been stopped before this is polled. Then its client was told, and its id may belong to
            // another operation by now.
            update.filter(|_| !stop.is_cancelled())
        }));
    }
}

async fn next_update(id: u64, mut watcher: AuthorizedWatch) -> WatchUpdate {
    match watcher.next().await {
        Ok(message) => WatchUpdate { id, message: Ok(message), watcher: Some(watcher) },
        Err(error) => WatchUpdate { id, message: Err(error), watcher: None },
    }
}
