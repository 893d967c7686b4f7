//! Coalesces commit notices, which are append requests that carry a new commit index but no entries.
//!
//! The next entry also carries the commit index. A notice is therefore delayed so that an entry can replace it, which
//! saves one request and response per entry and follower. The delay depends on who may be waiting on the follower:
//!
//! | Waiting | Delay with the default heartbeat |
//! | --- | --- |
//! | A request that needs this commit | None |
//! | A watch, a waiter or a listening holder, or recently a request | 1 ms |
//! | Nobody | 20 ms |

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;
use tokio::time::Sleep;

use crate::types::TypeConfig;
use crate::types::clock::deadline_after;

/// The delays of a notice, as fractions of the heartbeat interval.
const SHORT_DELAY_DIVISOR: u32 = 100;
const LONG_DELAY_DIVISOR: u32 = 5;
/// For this many entries after an urgent commit, the delay is short. A follower's client will probably need the next
/// commit too, and requesting it costs a round trip.
const RECENT_ENTRIES: u64 = 64;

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
}

/// The leader's inputs for deciding when to send a notice. Cheap to clone.
#[derive(Clone)]
pub(crate) struct CommitNotices {
    pub(crate) urgent_commit: UrgentCommitIndex,
    /// The index of the last entry that was appended to this node's log.
    pub(crate) appended_index: watch::Receiver<u64>,
    pub(crate) heartbeat: Duration,
}

impl CommitNotices {
    /// Filters the append requests for one follower, dropping notices that a later request supersedes.
    pub(crate) fn coalesce<S>(
        &self,
        input: S,
        without_subscribers: watch::Receiver<bool>,
    ) -> impl Stream<Item = S::Item> + Send + use<S>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin,
    {
        let requests = NoticeCoalescer {
            input: input.fuse(),
            without_subscribers,
            urgent_commit: self.urgent_commit.subscribe(),
            last_sent: None,
            timer: Box::pin(tokio::time::sleep(Duration::ZERO)),
            notices: self.clone(),
        };
        // Boxed, because `unfold` moves its state for each request.
        stream::unfold(Box::new(requests), |mut requests| async move { Some((requests.next().await?, requests)) })
    }
}

/// The log indexes that a request has sent.
#[derive(Clone, Copy)]
struct SentIndexes {
    entry: u64,
    commit: u64,
    is_first: bool,
}

struct NoticeCoalescer<S> {
    input: stream::Fuse<S>,
    /// The follower's last report.
    without_subscribers: watch::Receiver<bool>,
    notices: CommitNotices,
    urgent_commit: watch::Receiver<u64>,
    /// `None` before the first request, which is never delayed: it probes the follower's log, and openraft sends
    /// nothing else until it gets the response.
    last_sent: Option<SentIndexes>,
    /// Reused, because postponing a timer is cheap, whereas starting one may have to wake the runtime.
    timer: Pin<Box<Sleep>>,
}

impl<S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin> NoticeCoalescer<S> {
    async fn next(&mut self) -> Option<AppendEntriesRequest<TypeConfig>> {
        // After the first request, openraft may have to end the stream.
        if let Some(sent) = self.last_sent.filter(|sent| !sent.is_first)
            && *self.urgent_commit.borrow() + RECENT_ENTRIES < sent.entry
            && *self.without_subscribers.borrow_and_update()
        {
            self.wait_for_entry(sent).await;
        }
        let mut request = self.input.next().await?;
        if let Some(sent) = self.last_sent
            && request.entries.is_empty()
        {
            self.timer.as_mut().reset(deadline_after(self.notices.heartbeat / SHORT_DELAY_DIVISOR));
            while request.entries.is_empty() && *self.urgent_commit.borrow_and_update() <= sent.commit {
                tokio::select! {
                    biased;
                    next = self.input.next() => match next {
                        Some(next) => request = next,
                        None => break,
                    },
                    _ = self.urgent_commit.changed() => {}
                    () = &mut self.timer => break,
                }
            }
        }
        let entry = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let [entry, commit] = [entry, request.leader_commit].map(|id| id.map_or(0, |id| id.index));
        self.last_sent = Some(SentIndexes { entry, commit, is_first: self.last_sent.is_none() });
        Some(request)
    }

    /// Waits for an unsent entry, an urgent commit, a subscriber, or the long delay. openraft's stream is not polled
    /// meanwhile, so a commit wakes no task and builds no notice.
    async fn wait_for_entry(&mut self, sent: SentIndexes) {
        self.timer.as_mut().reset(deadline_after(self.notices.heartbeat / LONG_DELAY_DIVISOR));
        tokio::select! {
            biased;
            _ = self.notices.appended_index.wait_for(|index| *index > sent.entry) => {}
            _ = self.urgent_commit.wait_for(|index| *index > sent.commit) => {}
            Ok(()) = self.without_subscribers.changed() => {}
            () = &mut self.timer => {}
        }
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
        let appended_index = watch::channel(0).1;
        let notices = CommitNotices { urgent_commit: urgent_commit.clone(), appended_index, heartbeat: 100 * wait };
        let mut requests = Box::pin(notices.coalesce(UnboundedReceiverStream::new(input), watch::channel(false).1));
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

    #[tokio::test(start_paused = true)]
    async fn follower_without_subscribers_gets_only_entries_and_urgent_commits_promptly() {
        let (appended, appended_index) = watch::channel(103);
        let heartbeat = Duration::from_millis(100);
        let notices = CommitNotices { urgent_commit: UrgentCommitIndex::default(), appended_index, heartbeat };
        let (send, input) = mpsc::unbounded_channel();
        let without_subscribers = watch::Sender::new(true);
        let mut requests =
            Box::pin(notices.coalesce(UnboundedReceiverStream::new(input), without_subscribers.subscribe()));
        let mut delay_of = async |committed, with_entry, meanwhile: &dyn Fn()| {
            send.send(append_request(committed, with_entry)).unwrap();
            let (sent, ()) = tokio::join!(next_request(&mut requests), async { meanwhile() });
            sent.unwrap().2
        };
        let is_short = |delay: Duration| !delay.is_zero() && delay < heartbeat / 10;
        assert_eq!(delay_of(102, false, &|| ()).await, Duration::ZERO);
        assert!(is_short(delay_of(103, false, &|| ()).await), "after a probe");
        // A follower that is two entries behind gets both.
        assert_eq!(delay_of(103, true, &|| _ = appended.send_replace(105)).await, Duration::ZERO);
        assert_eq!(delay_of(104, true, &|| ()).await, Duration::ZERO);
        assert!((heartbeat / 5..heartbeat / 4).contains(&delay_of(105, false, &|| ()).await));
        assert!(is_short(delay_of(106, false, &|| _ = without_subscribers.send_replace(false)).await));
        without_subscribers.send_replace(true);
        assert_eq!(delay_of(107, false, &|| notices.urgent_commit.raise_to(107)).await, Duration::ZERO);
        assert!(is_short(delay_of(108, false, &|| ()).await), "after an urgent commit");
    }
}
