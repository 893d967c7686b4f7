//! How a node stops.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use leasehold_failpoints::failpoint;

use super::{Node, RaftInstance};
use crate::leader::transfer::transfer_before_shutdown;
use crate::types::StopReason;

/// The longest time that one step of a shutdown may take.
const SHUTDOWN_STEP_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Returns why the node stopped, once it has: by itself, or by [`Node::shutdown`].
    pub async fn stopped(&self) -> StopReason {
        let mut stopped = self.instance.stopped.subscribe();
        match stopped.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or(StopReason::Shutdown),
            Err(_) => StopReason::Shutdown,
        }
    }

    /// Makes another node the leader if this one leads. Call it before [`Node::shutdown`], while this node still
    /// serves. It returns after a short time even if no other node leads.
    pub async fn transfer_before_shutdown(&self) {
        let instance = self.instance();
        transfer_before_shutdown(&instance.leadership).await;
    }

    /// Stops taking calls, writes a last checkpoint and closes the log. Each step takes a bounded time.
    ///
    /// The data folder is free for another start once every clone of this handle is dropped.
    pub async fn shutdown(&self) {
        self.shutdown_boxed().await;
    }

    /// Boxed for the same reason as [`Node::start_boxed`].
    fn shutdown_boxed(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.shutdown_inner())
    }

    async fn shutdown_inner(&self) {
        let instance = self.instance();
        instance.shutdown.cancel();
        let raft = tokio::time::timeout(SHUTDOWN_STEP_TIMEOUT, instance.raft.shutdown()).await;
        if raft.is_err() {
            tracing::warn!("timed out waiting for Raft to stop");
        }
        // A snapshot that waits for a peer keeps the checkpoint open.
        instance.snapshots.transfers.clear();
        failpoint!("stop::checkpoint::before", pass);
        match tokio::time::timeout(SHUTDOWN_STEP_TIMEOUT, instance.checkpointer.finish()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to write the final checkpoint; the log still has the data");
            }
            Err(_) => tracing::warn!("timed out writing the final checkpoint; the log still has the data"),
        }
        failpoint!("stop::log::before", pass);
        if !matches!(tokio::time::timeout(SHUTDOWN_STEP_TIMEOUT, instance.log.close()).await, Ok(Ok(()))) {
            tracing::warn!("failed to sync the log during shutdown");
        }
        failpoint!("stop::log::after", pass);
        instance.stop_with(StopReason::Shutdown);
        let mut tasks = std::mem::take(&mut *self.instance.tasks.lock());
        tasks.append(&mut instance.tasks.lock());
        if tokio::time::timeout(SHUTDOWN_STEP_TIMEOUT, join_all(tasks)).await.is_err() {
            tracing::warn!("timed out waiting for background tasks to stop");
        }
    }
}

impl RaftInstance {
    pub(super) fn stop_with(&self, reason: StopReason) {
        self.shutdown.cancel();
        self.stopped.send_if_modified(|stopped| {
            let first = stopped.is_none();
            stopped.get_or_insert(reason);
            first
        });
    }
}
