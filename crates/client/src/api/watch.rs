//! Watches on locks and sessions.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::stream::{BoxStream, StreamExt, unfold};
use leasehold_proto::v1::Revision;
use leasehold_proto::v1::watch_request::Target;

use crate::connection::resumable_watch::{ResumableWatch, WatchItem};
use crate::error::Error;
use crate::ids::SessionId;

/// What to watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchTarget {
    /// The lock with this name.
    Lock(String),
    /// All locks with this prefix.
    Prefix(String),
    /// The grants, waits and end of one session.
    Session(SessionId),
    /// All locks and sessions of the namespace.
    Namespace,
}

impl WatchTarget {
    pub(crate) fn to_wire(&self) -> Option<Target> {
        match self {
            Self::Lock(name) => Some(Target::Name(name.clone())),
            Self::Prefix(prefix) => Some(Target::Prefix(prefix.clone())),
            Self::Session(session) => Some(Target::Session(session.to_string())),
            Self::Namespace => None,
        }
    }
}

/// A stream of [`WatchItem`]s that survives reconnects and failover to other nodes. It ends when you drop it or close
/// the client. An error is its last item.
///
/// A slow reader misses nothing as long as the cluster retains the events: the watch resumes from the last item that
/// was read. Otherwise the reader gets a [`WatchItem::Gap`].
#[must_use = "a watch yields nothing unless polled"]
pub struct Watch {
    /// Each item is paired with its revision if it is the last item of that revision.
    items: BoxStream<'static, Result<(WatchItem, Option<Revision>), Error>>,
    revision: Option<Revision>,
}

impl Watch {
    pub(crate) fn new(feed: ResumableWatch) -> Self {
        let items = unfold(Some(feed), |feed| async {
            let mut feed = feed?;
            Some(match feed.next().await {
                Ok(item) => {
                    let completed_revision = revision_of(&item).filter(|revision| !feed.has_more_events_at(*revision));
                    (Ok((item, completed_revision)), Some(feed))
                }
                Err(error) => (Err(error), None),
            })
        });
        Self { items: items.boxed(), revision: None }
    }

    /// Returns the next item, or `None` after an error. This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<WatchItem, Error>> {
        StreamExt::next(self).await
    }

    /// Returns the revision up to which all events have been read. Another watch can resume from it.
    #[must_use]
    pub fn revision(&self) -> Option<Revision> {
        self.revision
    }
}

impl futures_util::Stream for Watch {
    type Item = Result<WatchItem, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.items.poll_next_unpin(cx).map_ok(|(item, completed_revision)| {
            self.revision = completed_revision.or(self.revision);
            item
        })
    }
}

fn revision_of(item: &WatchItem) -> Option<Revision> {
    match item {
        WatchItem::Started { from } | WatchItem::Gap { from, .. } => Some(*from),
        WatchItem::Event(event) => event.revision,
        WatchItem::Progress(revision) => Some(*revision),
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("revision", &self.revision).finish_non_exhaustive()
    }
}
