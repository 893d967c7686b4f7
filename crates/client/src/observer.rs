//! A hook that lets tests and tracing observe a client's requests and responses.

use std::fmt;

use leasehold_proto::v1::{answer::Answer, operation::Operation};

/// Receives every operation that a client sends and every response that it gets, including retries, renewals and
/// background work.
///
/// It is called from the tasks that send and receive, so it must be fast and must never block.
pub trait Observer: fmt::Debug + Send + Sync + 'static {
    /// Called before an operation is sent. The returned number is passed back with the response.
    fn sent(&self, operation: &Operation) -> u64;
    /// Called with the response (repeatedly, for a watch). Not called if the call was dropped or the stream has ended.
    fn answered(&self, number: u64, answer: &Answer);
    /// Called when the response is no longer awaited, because the call was dropped or the stream has ended. Not called
    /// for a watch.
    fn given_up(&self, _number: u64) {}
}
