//! Coalesces commit notices, which are append requests that carry a new commit index but no entries.
//!
//! The next entry also carries the commit index, and in a busy cluster it follows shortly. A notice is therefore
//! delayed briefly so that an entry can replace it, which saves one request and response per entry and follower. A
//! notice is sent immediately if a request on a follower may be waiting for the commit.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

use crate::types::TypeConfig;

/// A notice is delayed by at most the heartbeat interval divided by this value.
const NOTICE_DELAY_DIVISOR: u32 = 100;

/// The log index up to which followers must be notified of commits immediately. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct UrgentCommitIndex(Arc<watch::Sender<u64>>);

impl UrgentCommitIndex {
    /// Records that a request on a follower may be waiting for the entry at `index`.
    pub(crate) fn raise_to(&self, index: u64) {
        self.0.send_if_modified(|current| {
            let is_higher = index > *current;
            *current = index.max(*current);
            is_higher
        });
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.0.subscribe()
    }

    /// Filters the append requests for one follower, dropping notices that a later request supersedes.
    pub(crate) fn coalesce<S>(&self, input: S, heartbeat: Duration) -> impl Stream<Item = S::Item> + Send + use<S>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin,
    {
        let requests = NoticeCoalescer {
            input: input.fuse(),
            delay: heartbeat / NOTICE_DELAY_DIVISOR,
            urgent_commit: self.subscribe(),
            last_sent_commit: None,
            _sender: self.clone(),
        };
        stream::unfold(requests, |mut requests| async move { Some((requests.next().await?, requests)) })
    }
}

struct NoticeCoalescer<S> {
    input: stream::Fuse<S>,
    /// Maximum time for which a notice is delayed.
    delay: Duration,
    urgent_commit: watch::Receiver<u64>,
    /// The commit index of the last request, or `None` before the first. The first request is never delayed: it probes
    /// the follower's log, and openraft sends nothing else until it gets the response.
    last_sent_commit: Option<u64>,
    /// Keeps the `urgent_commit` channel open.
    _sender: UrgentCommitIndex,
}

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> NoticeCoalescer<S> {
    async fn next(&mut self) -> Option<AppendEntriesRequest<TypeConfig>> {
        let mut request = self.input.next().await?;
        if let Some(last_sent_commit) = self.last_sent_commit {
            let mut timer = pin!(tokio::time::sleep(self.delay));
            while request.entries.is_empty() && *self.urgent_commit.borrow_and_update() <= last_sent_commit {
                tokio::select! {
                    biased;
                    next = self.input.next() => match next {
                        Some(next) => request = next,
                        None => break,
                    },
                    _ = self.urgent_commit.changed() => {}
                    () = &mut timer => break,
                }
            }
        }
        self.last_sent_commit = Some(request.leader_commit.map_or(0, |committed| committed.index));
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::{EntryPayload, RaftEntry as _};
    use tokio::sync::mpsc;
    use tokio::time::Instant;
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::*;
    use crate::types::{Entry, LeaderId, LogId, RaftId, Term, Vote};

    fn log_id_at(index: u64) -> LogId {
        LogId { leader_id: LeaderId { term: Term(1), node_id: RaftId(1) }, index }
    }

    /// Builds a request with the commit index `committed` that optionally carries the next entry.
    fn append_request(committed: u64, with_entry: bool) -> AppendEntriesRequest<TypeConfig> {
        let vote = Vote { leader_id: LeaderId { term: Term(1), node_id: RaftId(1) }, committed: true };
        let entries = with_entry.then(|| Entry::new(log_id_at(committed + 1), EntryPayload::Blank));
        let (prev_log_id, leader_commit) = (Some(log_id_at(committed)), Some(log_id_at(committed)));
        AppendEntriesRequest { vote, prev_log_id, leader_commit, entries: entries.into_iter().collect() }
    }

    type SentRequest = (u64, usize, Duration);

    /// Returns the next request's commit index, entry count and delay.
    #[expect(
        clippy::disallowed_methods,
        reason = "uses the test's paused clock, which advances only when all tasks are idle"
    )]
    async fn next_request(
        requests: &mut (impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin),
    ) -> Option<SentRequest> {
        let started_at = Instant::now();
        let request = requests.next().await?;
        Some((request.leader_commit.unwrap().index, request.entries.len(), started_at.elapsed()))
    }

    #[tokio::test(start_paused = true)]
    async fn commit_notice_is_coalesced_with_next_entry_unless_urgent() {
        let (urgent_commit, wait) = (UrgentCommitIndex::default(), Duration::from_millis(1));
        let (send, input) = mpsc::unbounded_channel();
        let mut requests = Box::pin(urgent_commit.coalesce(UnboundedReceiverStream::new(input), 100 * wait));
        let immediate = |committed, entries| Some((committed, entries, Duration::ZERO));
        // The first request is a probe and is not delayed.
        send.send(append_request(3, false)).unwrap();
        assert_eq!(next_request(&mut requests).await, immediate(3, 0));
        // An entry supersedes the preceding notices.
        for sent in [append_request(4, false), append_request(5, false), append_request(5, true)] {
            send.send(sent).unwrap();
        }
        assert_eq!(next_request(&mut requests).await, immediate(5, 1));
        // If no entry follows, the notice is sent after the delay.
        send.send(append_request(6, false)).unwrap();
        let (committed, entries, after) = next_request(&mut requests).await.unwrap();
        assert_eq!((committed, entries), (6, 0));
        assert!(after >= wait && after <= 2 * wait, "{after:?}");
        // An urgent commit is sent immediately, whether it becomes urgent before (7) or after (8) the notice is queued.
        urgent_commit.raise_to(7);
        send.send(append_request(7, false)).unwrap();
        assert_eq!(next_request(&mut requests).await, immediate(7, 0));
        send.send(append_request(8, false)).unwrap();
        let raise = async { urgent_commit.raise_to(8) };
        let (sent, ()) = tokio::join!(next_request(&mut requests), raise);
        assert_eq!(sent, immediate(8, 0));
        // Index 8 has already been sent, so it does not make 9 urgent.
        urgent_commit.raise_to(8);
        send.send(append_request(9, false)).unwrap();
        assert!(next_request(&mut requests).await.unwrap().2 >= wait);
        // The last notice is still sent when the input ends.
        send.send(append_request(10, false)).unwrap();
        drop(send);
        assert_eq!(next_request(&mut requests).await, immediate(10, 0));
        assert_eq!(next_request(&mut requests).await, None);
    }
}
