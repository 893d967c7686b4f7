//! Commit notices: appends without entries, which tell a follower only how far the log is committed.
//!
//! The next entry tells that too, and in a busy cluster it is about to come. So a notice waits a moment for an entry to
//! take its place. That saves a message and its answer for each entry and follower. A notice goes at once if a call on
//! a follower is waiting for what was committed.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

use crate::types::TypeConfig;

/// A notice waits this part of a heartbeat for an entry.
const NOTICE_DELAY_DIVISOR: u32 = 100;

/// The log index up to which followers must hear at once that it is committed. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct UrgentCommit(Arc<watch::Sender<u64>>);

impl UrgentCommit {
    /// Notes that a call on a follower may be waiting for this entry.
    pub(crate) fn raise(&self, index: u64) {
        self.0.send_if_modified(|current| {
            let is_higher = index > *current;
            *current = index.max(*current);
            is_higher
        });
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.0.subscribe()
    }

    /// The requests to one follower, without the notices that an entry made needless.
    pub(crate) fn coalesce<S>(
        &self,
        input: S,
        heartbeat: Duration,
    ) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + use<S>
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
    /// How long a notice waits for an entry.
    delay: Duration,
    urgent_commit: watch::Receiver<u64>,
    /// What the last request said is committed. None before the first request: that one probes the follower's log, and
    /// openraft sends nothing before its answer.
    last_sent_commit: Option<u64>,
    /// So that `awaited` never closes.
    _sender: UrgentCommit,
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
    use crate::types::{Entry, LeaderId, LogId, Term, Vote};

    fn id(index: u64) -> LogId {
        LogId { leader_id: LeaderId { term: Term(1), node_id: 1 }, index }
    }

    /// Says that the entries through `committed` are committed, and brings the next one or none.
    fn request(committed: u64, with_entry: bool) -> AppendEntriesRequest<TypeConfig> {
        let vote = Vote { leader_id: LeaderId { term: Term(1), node_id: 1 }, committed: true };
        let entries = with_entry.then(|| Entry::new(id(committed + 1), EntryPayload::Blank));
        let (prev_log_id, leader_commit) = (Some(id(committed)), Some(id(committed)));
        AppendEntriesRequest { vote, prev_log_id, leader_commit, entries: entries.into_iter().collect() }
    }

    type SentRequest = (u64, usize, Duration);

    /// What comes next, and after how long.
    #[expect(
        clippy::disallowed_methods,
        reason = "the time of the test, which stands still while there is something to do"
    )]
    async fn next(
        requests: &mut (impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin),
    ) -> Option<SentRequest> {
        let started_at = Instant::now();
        let request = requests.next().await?;
        Some((request.leader_commit.unwrap().index, request.entries.len(), started_at.elapsed()))
    }

    #[tokio::test(start_paused = true)]
    async fn commit_notice_is_coalesced_with_next_entry_unless_urgent() {
        let (urgent_commit, wait) = (UrgentCommit::default(), Duration::from_millis(1));
        let (send, input) = mpsc::unbounded_channel();
        let mut requests = Box::pin(urgent_commit.coalesce(UnboundedReceiverStream::new(input), 100 * wait));
        let immediate = |committed, entries| Some((committed, entries, Duration::ZERO));
        // The first one probes: it waits for nothing.
        send.send(request(3, false)).unwrap();
        assert_eq!(next(&mut requests).await, immediate(3, 0));
        // Entries take the place of the notices before them.
        for sent in [request(4, false), request(5, false), request(5, true)] {
            send.send(sent).unwrap();
        }
        assert_eq!(next(&mut requests).await, immediate(5, 1));
        // Nothing comes: it goes alone.
        send.send(request(6, false)).unwrap();
        let (committed, entries, after) = next(&mut requests).await.unwrap();
        assert_eq!((committed, entries), (6, 0));
        assert!(after >= wait && after <= 2 * wait, "{after:?}");
        // A call waits for entry 7, since before it was committed or since after.
        urgent_commit.raise(7);
        send.send(request(7, false)).unwrap();
        assert_eq!(next(&mut requests).await, immediate(7, 0));
        send.send(request(8, false)).unwrap();
        let raise = async { urgent_commit.raise(8) };
        let (sent, ()) = tokio::join!(next(&mut requests), raise);
        assert_eq!(sent, immediate(8, 0));
        // 8 was told.
        urgent_commit.raise(8);
        send.send(request(9, false)).unwrap();
        assert!(next(&mut requests).await.unwrap().2 >= wait);
        // The last one is not lost with the end.
        send.send(request(10, false)).unwrap();
        drop(send);
        assert_eq!(next(&mut requests).await, immediate(10, 0));
        assert_eq!(next(&mut requests).await, None);
    }
}
