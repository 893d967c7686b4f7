//! The answers that wait for news of a hold: its grant, its loss, or the end of its wait.
//!
//! Several calls may follow one hold, through this node or others, and each of them is answered.

use std::sync::Arc;

use leasehold_state_machine::{Event, EventKind, Granted, LeaseId, LogTime, LossReason, RequestId};

use super::registry::{Registered, Registry};
use crate::error::CallError;

/// What a call follows: a request that waits, or the lease of one that was granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Followed {
    Request(RequestId),
    Lease(LeaseId),
}

/// What happened to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum News {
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
pub(crate) type Followers = Registry<Followed, News>;
pub(super) type Follower = Registered<Followed, News>;

impl Followers {
    /// Begins to follow. News from before this are missed.
    pub(super) fn follow(self: &Arc<Self>, followed: Followed) -> Result<Follower, CallError> {
        self.add(followed, |_| Ok(()))
    }

    /// Takes in the events of one entry.
    pub(crate) fn applied(&self, events: &[Event]) {
        self.for_each(events, |table, event| match &event.kind {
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
        });
    }
}

impl Follower {
    /// The first news.
    pub(super) async fn news(&mut self) -> News {
        (&mut self.receiver).await.unwrap_or(News::Unknown)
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
        followers.close(&News::Unknown);
        assert_eq!(calls[2].news().await, News::Unknown);
        drop(calls);
        assert!(followers.table.lock().calls.is_empty());
        assert!(matches!(followers.follow(request(1)), Err(CallError::Stopping)));
    }
}
