//! One watch on a live stream: an operation with many responses.

use std::sync::Arc;

use leasehold_proto::v1::answer::Answer;
use tokio::sync::mpsc;

use crate::connection::stream::Stream;
use crate::observer::Observer;

/// The responses to one watch. Dropping it stops the watch.
#[derive(Debug)]
pub(crate) struct Subscription {
    stream: Arc<Stream>,
    id: u64,
    responses: mpsc::Receiver<Answer>,
    observer_and_id: Option<(Arc<dyn Observer>, u64)>,
}

impl Subscription {
    pub(crate) fn new(
        stream: Arc<Stream>,
        id: u64,
        responses: mpsc::Receiver<Answer>,
        observer_and_id: Option<(Arc<dyn Observer>, u64)>,
    ) -> Self {
        Self { stream, id, responses, observer_and_id }
    }

    /// Returns the next response, or `None` once the stream has closed or this reader has lagged too far behind. This
    /// method is cancel safe.
    pub(crate) async fn next(&mut self) -> Option<Answer> {
        let answer = self.responses.recv().await?;
        if let Some((observer, number)) = &self.observer_and_id {
            observer.answered(*number, &answer);
        }
        Some(answer)
    }

    pub(crate) fn stream(&self) -> &Arc<Stream> {
        &self.stream
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.stream.unsubscribe(self.id);
    }
}
