//! The answers that wait for news of a hold: its grant, its loss, or the end of its wait.
//!
//! Several calls may follow one hold, through this node or others, and each of them is answered.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_state_machine::{Event, EventKind, Granted, LeaseId, LogTime, LossReason, RequestId};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::CallError;

/// What a call follows: a request that waits, or the lease of one that was granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Followed {
    Request(RequestId),
    Lease(LeaseId),
}

/// What happened to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum News {
    /// With the log time of the grant.
    Granted(Granted, LogTime),
    Lost {
        reason: LossReason,
        /// What a forced release said.
        note: String,
    },
    WaitEnded(LossReason),
    /// This node can tell no more. The client has to ask again.
    Unknown,
}

/// The calls of a node that follow holds.
#[derive(Debug)]
pub(crate) struct Followers {
    max: usize,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    calls: BTreeMap<(Followed, u64), oneshot::Sender<News>>,
    next: u64,
    closed: bool,
}

/// A call that follows a hold, until this is dropped.
#[derive(Debug)]
pub(super) struct Follower {
    followers: Arc<Followers>,
    key: (Followed, u64),
    receiver: oneshot::Receiver<News>,
}

impl Followers {
    /// Takes at most `max` calls at the same time.
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, table: Mutex::default() })
    }

    /// Begins to follow. News from before this are missed.
    pub(super) fn follow(self: &Arc<Self>, followed: Followed) -> Result<Follower, CallError> {
        let mut table = self.table.lock();
        if table.closed {
            return Err(CallError::Stopping);
        }
        if table.calls.len() >= self.max {
            return Err(CallError::LimitReached { limit: "waits_max", max: self.max });
        }
        let key = (followed, table.next);
        table.next += 1;
        let (sender, receiver) = oneshot::channel();
        table.calls.insert(key, sender);
        Ok(Follower { followers: Arc::clone(self), key, receiver })
    }

    /// Takes in the events of one entry.
    pub(crate) fn applied(&self, events: &[Event]) {
        if events.is_empty() {
            return;
        }
        let mut table = self.table.lock();
        if table.calls.is_empty() {
            return;
        }
        for event in events {
            match &event.kind {
                EventKind::Granted { request, granted, .. } => {
                    table.tell(Followed::Request(*request), || News::Granted(granted.clone(), event.at));
                }
                EventKind::WaitEnded { request, reason, .. } => {
                    table.tell(Followed::Request(*request), || News::WaitEnded(*reason));
                }
                EventKind::Lost { lease, reason, note, .. } => {
                    table.tell(Followed::Lease(*lease), || News::Lost { reason: *reason, note: note.clone() });
                }
                EventKind::Queued { .. }
                | EventKind::Converted { .. }
                | EventKind::ValueSet { .. }
                | EventKind::SessionOpened { .. }
                | EventKind::SessionEnded { .. } => {}
            }
        }
    }

    /// Ends all calls: events were skipped, or no leader has been known for too long.
    pub(crate) fn end_all(&self) {
        let calls = std::mem::take(&mut self.table.lock().calls);
        for sender in calls.into_values() {
            // The call may have ended in this moment.
            let _gone = sender.send(News::Unknown);
        }
    }

    /// The same, and takes no more.
    pub(crate) fn close(&self) {
        self.table.lock().closed = true;
        self.end_all();
    }
}

impl Table {
    fn tell(&mut self, followed: Followed, news: impl Fn() -> News) {
        while let Some((&key, _)) = self.calls.range((followed, 0)..=(followed, u64::MAX)).next() {
            if let Some(sender) = self.calls.remove(&key) {
                let _gone = sender.send(news());
            }
        }
    }
}

impl Follower {
    /// The first news.
    pub(super) async fn news(&mut self) -> News {
        (&mut self.receiver).await.unwrap_or(News::Unknown)
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.followers.table.lock().calls.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::Revision;

    use super::*;

    fn wait_ended(counter: u64) -> Event {
        let request = RequestId { client: 1, counter };
        let (names, owner, lease) = (Vec::new(), "o".into(), None);
        let reason = LossReason::Released;
        let kind = EventKind::WaitEnded { request, attempt: 1, reason, timed_out: false, names, owner, lease };
        Event { revision: Revision { index: 1, ordinal: 0 }, at: LogTime(0), namespace: "n".into(), kind }
    }

    #[tokio::test]
    async fn all_calls_that_follow_a_hold_hear_of_it_and_no_others() {
        let followers = Followers::new(3);
        let request = |counter| Followed::Request(RequestId { client: 1, counter });
        let mut calls = [request(1), request(1), request(2)].map(|followed| followers.follow(followed).unwrap());
        assert!(followers.follow(request(3)).is_err(), "there is a bound");
        followers.applied(&[wait_ended(1)]);
        assert_eq!(calls[0].news().await, News::WaitEnded(LossReason::Released));
        assert_eq!(calls[1].news().await, News::WaitEnded(LossReason::Released));
        assert_eq!(followers.table.lock().calls.len(), 1);
        followers.close();
        assert_eq!(calls[2].news().await, News::Unknown);
        drop(calls);
        assert!(followers.table.lock().calls.is_empty());
        assert!(matches!(followers.follow(request(1)), Err(CallError::Stopping)));
    }
}
