//! Keeps a call running after hyper has dropped it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::response::Response;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use leasehold_consensus::runtime;
use tokio::sync::Semaphore;

/// Runs a call in the task that awaits it, so that the usual case costs no spawn. If it is dropped unfinished, the call
/// continues in a task of its own.
pub(super) struct SpawnOnDrop {
    /// `None` once it has completed.
    call: Option<BoxFuture<'static, Response>>,
    permits: Arc<Semaphore>,
}

impl SpawnOnDrop {
    /// A spawned call holds one of `permits`. If none is free, the call is dropped.
    pub(super) fn new(call: BoxFuture<'static, Response>, permits: Arc<Semaphore>) -> Self {
        Self { call: Some(call), permits }
    }
}

impl Future for SpawnOnDrop {
    type Output = Response;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Response> {
        // Taken during the poll, so that a call that panics is not resumed.
        let mut call = self.call.take().expect("a completed future is not polled");
        let polled = call.poll_unpin(cx);
        self.call = polled.is_pending().then_some(call);
        polled
    }
}

impl Drop for SpawnOnDrop {
    fn drop(&mut self) {
        if let Some(call) = self.call.take()
            && let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned()
            && tokio::runtime::Handle::try_current().is_ok()
        {
            runtime::spawn(call.map(move |_| drop(permit)));
        }
    }
}
