//! A stream of the successive leaders of an election.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::stream::{BoxStream, StreamExt, unfold};
use leasehold_proto::v1::EventType;

use crate::api::client::Client;
use crate::api::election::Leader;
use crate::api::watch::WatchTarget;
use crate::error::Error;
use crate::lease::inner::ClientInner;
use crate::runtime::sleep;
use crate::wire::backoff::Backoff;
use crate::wire::resumable_watch::{ResumableWatch, WatchItem};

/// A stream of [`Leader`]s; see [`Election::observe`](crate::Election::observe). It ends when you drop it or close the
/// client. An error is its last item.
#[must_use = "streams do nothing unless polled"]
pub struct Observe {
    leaders: BoxStream<'static, Result<Leader, Error>>,
}

impl Observe {
    pub(crate) fn new(client: &Client, name: &str) -> Self {
        let inner = client.inner().clone();
        let namespace = inner.options.namespace.clone();
        let target = WatchTarget::Lock(name.to_owned()).to_wire();
        let events = ResumableWatch::new(inner.connection.clone(), namespace, target, None);
        let watch = LeaderWatch { watch: events, name: name.to_owned(), last_leader: None, needs_read: false };
        let leaders = unfold(Some((inner, watch)), |state| async {
            let (inner, mut watch) = state?;
            Some(match watch.next(&inner).await {
                Ok(leader) => (Ok(leader), Some((inner, watch))),
                Err(error) => (Err(error), None),
            })
        });
        Self { leaders: leaders.boxed() }
    }

    /// Returns the next leader, or the same leader's next value. Returns `None` after an error. This method is cancel
    /// safe.
    pub async fn next(&mut self) -> Option<Result<Leader, Error>> {
        self.leaders.next().await
    }
}

impl futures_util::Stream for Observe {
    type Item = Result<Leader, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.leaders.poll_next_unpin(cx)
    }
}

impl fmt::Debug for Observe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Observe")
    }
}

/// Reads the current leader after every lock event that may have changed it.
struct LeaderWatch {
    watch: ResumableWatch,
    name: String,
    /// The token and version of the most recently returned leader.
    last_leader: Option<(u64, u64)>,
    /// Whether a relevant event has arrived since the last read.
    needs_read: bool,
}

impl LeaderWatch {
    async fn next(&mut self, inner: &ClientInner) -> Result<Leader, Error> {
        let mut backoff = Backoff::new();
        loop {
            while !self.needs_read {
                let item = self.watch.next().await?;
                self.needs_read = may_affect_leader(&item);
            }
            // Discard the buffered events, because the read below already reflects them.
            self.watch.drain_buffer().for_each(drop);
            match inner.get_lock(&inner.options.namespace, &self.name).await {
                Ok(lock) => {
                    self.needs_read = false;
                    if let Some(leader) = Leader::from_lock(lock).filter(|leader| self.record_if_newer(leader)) {
                        return Ok(leader);
                    }
                }
                Err(error) if error.is_retryable() => sleep(backoff.next_delay()).await,
                Err(error) => return Err(error),
            }
        }
    }

    fn record_if_newer(&mut self, leader: &Leader) -> bool {
        let current = (leader.token.0, leader.version);
        let is_newer = self.last_leader.is_none_or(|last_reported| current > last_reported);
        if is_newer {
            self.last_leader = Some(current);
        }
        is_newer
    }
}

/// Returns whether the item may indicate a new leader or a new value.
fn may_affect_leader(item: &WatchItem) -> bool {
    match item {
        WatchItem::Started { .. } | WatchItem::Gap { .. } => true,
        WatchItem::Progress(_) => false,
        WatchItem::Event(event) => {
            matches!(event.r#type(), EventType::Granted | EventType::Converted | EventType::ValueSet)
        }
    }
}
