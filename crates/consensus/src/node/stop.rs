//! Node shutdown.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use leasehold_failpoints::failpoint;

use super::{Node, RaftInstance};
use crate::leader::transfer::transfer_before_shutdown;
use crate::types::StopReason;

const SHUTDOWN_STEP_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Waits until the node has stopped, either by itself or through [`Node::shutdown`], and returns the reason.
    pub async fn wait_for_stop(&self) -> StopReason {
        let mut stopped = self.instance.stop_reason.subscribe();
        let reason = stopped.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or(StopReason::Shutdown)
    }

    /// Reports to the other nodes that this node is stopping, and transfers leadership if it is the leader. Call this
    /// before [`Node::shutdown`], while the node is still serving. Returns after a short timeout even if no other node
    /// has taken over.
    pub async fn transfer_before_shutdown(&self) {
        let instance = self.instance();
        instance.stalls.is_stopping.store(true, Ordering::Relaxed);
        transfer_before_shutdown(&instance.leadership).await;
    }

    /// Stops accepting requests, writes a final checkpoint and closes the log. Each step has a timeout.
    ///
    /// The data directory is unlocked once every clone of this handle has been dropped.
    pub async fn shutdown(&self) {
        self.shutdown_boxed().await;
    }

    /// Boxed so that the future is compiled only in this crate, like [`Node::start_boxed`].
    fn shutdown_boxed(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.shutdown_inner())
    }

    async fn shutdown_inner(&self) {
        let instance = self.instance();
        instance.shutdown.cancel();
        if tokio::time::timeout(SHUTDOWN_STEP_TIMEOUT, instance.raft.shutdown()).await.is_err() {
            tracing::warn!("timed out waiting for Raft to stop");
        }
        // A snapshot that is being kept for a peer holds the checkpoint open.
        instance.snapshots.transfers.clear();
        failpoint!("stop::checkpoint::before", pass);
        match tokio::time::timeout(SHUTDOWN_STEP_TIMEOUT, instance.checkpointer.write_final_checkpoint()).await {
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
        self.stop_reason.send_if_modified(|stopped| {
            let first = stopped.is_none();
            stopped.get_or_insert(reason);
            first
        });
    }
}
