//! The watches of one stream. A watch is an operation with multiple responses.
//!
//! Each watch has at most one unsent message, and all watches of a stream have at most four in total. Watches therefore
//! advance only as fast as the client reads, and their cost does not depend on the event rate.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt};
use leasehold_proto::v1;
use tokio_util::sync::CancellationToken;

use crate::auth::ClientContext;
use crate::calls::Calls;
use crate::calls::context::CallTiming;
use crate::calls::reads::AuthorizedWatch;
use crate::error::CallError;

/// Maximum number of unsent messages across all watches of a stream. No watch is polled while the limit is reached.
const UNSENT_UPDATES_MAX: usize = 4;

/// The next message of a watch, or the error that ended it.
pub(super) struct WatchUpdate {
    pub(super) id: u64,
    pub(super) message: Result<v1::WatchResponse, CallError>,
    /// The watch to resume after the message is sent, or `None` if this is its last message.
    pub(super) watcher: Option<AuthorizedWatch>,
}

/// Resolves to the next update of one watch, or to `None` if the watch was stopped.
type UpdateFuture = Pin<Box<dyn Future<Output = Option<WatchUpdate>> + Send>>;

#[derive(Default)]
pub(super) struct StreamWatches {
    /// The futures that produce each watch's next update. The future of a stopped watch remains here until it is
    /// polled.
    update_futures: FuturesUnordered<UpdateFuture>,
    unsent_updates: VecDeque<WatchUpdate>,
    /// The cancellation token of each active watch, by operation id.
    stop_tokens: BTreeMap<u64, CancellationToken>,
}

impl StreamWatches {
    pub(super) fn len(&self) -> usize {
        self.stop_tokens.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.stop_tokens.is_empty() && self.unsent_updates.is_empty()
    }

    pub(super) fn has_updates(&self) -> bool {
        !self.unsent_updates.is_empty()
    }

    /// Returns whether [`StreamWatches::wait_for_update`] has a future to poll and room to buffer its result.
    pub(super) fn should_poll(&self) -> bool {
        self.unsent_updates.len() < UNSENT_UPDATES_MAX && !self.update_futures.is_empty()
    }

    /// Starts a watch. `id` must not be in use by another operation.
    pub(super) fn start(
        &mut self,
        id: u64,
        calls: Arc<Calls>,
        message: v1::WatchRequest,
        time: CallTiming,
        client: ClientContext,
    ) {
        let stop = CancellationToken::new();
        self.stop_tokens.insert(id, stop.clone());
        self.push_update_future(stop, async move {
            match calls.reads.watch(message, time, client).await {
                Ok(watcher) => next_update(id, watcher).await,
                Err(error) => {
                    client.audit_if_denied(&error, "watch");
                    WatchUpdate { id, message: Err(error), watcher: None }
                }
            }
        });
    }

    /// Resumes a watch after its message was sent.
    pub(super) fn resume(&mut self, id: u64, watcher: AuthorizedWatch) {
        if let Some(stop) = self.stop_tokens.get(&id) {
            self.push_update_future(stop.clone(), next_update(id, watcher));
        }
    }

    /// Waits for the next update of any watch.
    pub(super) async fn wait_for_update(&mut self) {
        if let Some(Some(update)) = self.update_futures.next().await {
            self.unsent_updates.push_back(update);
        }
    }

    /// Removes the next update to send. Unless it is the watch's last update, the caller must then call
    /// [`StreamWatches::resume`].
    pub(super) fn take_update(&mut self) -> Option<WatchUpdate> {
        let update = self.unsent_updates.pop_front()?;
        if update.watcher.is_none() {
            self.stop_tokens.remove(&update.id);
        }
        Some(update)
    }

    /// Stops a watch and drops its unsent update. Returns false if there is no such watch, or if its final update is
    /// already queued.
    pub(super) fn stop(&mut self, id: u64) -> bool {
        if self.unsent_updates.iter().any(|update| update.id == id && update.watcher.is_none()) {
            return false;
        }
        let Some(stop) = self.stop_tokens.remove(&id) else { return false };
        stop.cancel();
        self.unsent_updates.retain(|update| update.id != id);
        true
    }

    fn push_update_future(
        &mut self,
        stop: CancellationToken,
        update: impl Future<Output = WatchUpdate> + Send + 'static,
    ) {
        self.update_futures.push(Box::pin(async move {
            let update = stop.run_until_cancelled(update).await;
            // The watch may have been stopped before this future was polled. In that case the client has been notified
            // and may have reused the id.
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
