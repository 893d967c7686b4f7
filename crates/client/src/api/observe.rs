//! A stream of the successive leaders of an election.

use std::fmt;
use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::stream::{BoxStream, StreamExt, unfold};
use leasehold_proto::v1::EventType;

use crate::api::client::Client;
use crate::api::election::Leader;
use crate::api::watch::WatchTarget;
use crate::connection::backoff::Backoff;
use crate::connection::resumable_watch::{ResumableWatch, WatchItem};
use crate::error::Error;
use crate::hold::inner::ClientInner;
use crate::runtime::sleep;

/// A stream of [`Leader`]s; see [`Election::observe`](crate::Election::observe). It ends when you drop it or close the
/// client. An error is its last item.
#[must_use = "streams do nothing unless polled"]
pub struct Observe<T = Leader> {
    leaders: BoxStream<'static, Result<T, Error>>,
}

impl Observe {
    pub(crate) fn without_vacancies(client: &Client, name: &str) -> Self {
        Self { leaders: LeaderWatch::stream(client, name, false).filter_map(|item| ready(item.transpose())).boxed() }
    }
}

impl Observe<Option<Leader>> {
    pub(crate) fn with_vacancies(client: &Client, name: &str) -> Self {
        Self { leaders: LeaderWatch::stream(client, name, true) }
    }
}

impl<T> Observe<T> {
    /// Returns the next leader, or the same leader's next value. Returns `None` after an error. This method is cancel
    /// safe.
    pub async fn next(&mut self) -> Option<Result<T, Error>> {
        self.leaders.next().await
    }
}

impl<T> futures_util::Stream for Observe<T> {
    type Item = Result<T, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.leaders.poll_next_unpin(cx)
    }
}

impl<T> fmt::Debug for Observe<T> {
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
    /// Whether the end of a grant is a relevant event.
    detects_vacancies: bool,
    /// Whether the most recently returned item was `None`.
    is_vacant: bool,
}

impl LeaderWatch {
    fn stream(
        client: &Client,
        name: &str,
        detects_vacancies: bool,
    ) -> BoxStream<'static, Result<Option<Leader>, Error>> {
        let (inner, name) = (client.inner().clone(), name.to_owned());
        let namespace = inner.options.namespace.clone();
        let target = WatchTarget::Lock(name.clone()).to_wire();
        let watch = ResumableWatch::new(inner.connection().clone(), namespace, target, None);
        let watch = Self { watch, name, last_leader: None, needs_read: false, detects_vacancies, is_vacant: false };
        let leaders = unfold(Some((inner, watch)), |state| async {
            let (inner, mut watch) = state?;
            Some(match watch.next(&inner).await {
                Ok(leader) => (Ok(leader), Some((inner, watch))),
                Err(error) => (Err(error), None),
            })
        });
        leaders.boxed()
    }

    async fn next(&mut self, inner: &ClientInner) -> Result<Option<Leader>, Error> {
        let mut backoff = Backoff::new();
        loop {
            while !self.needs_read {
                let item = self.watch.next().await?;
                self.needs_read = self.may_affect_leader(&item);
            }
            // Discard the buffered events, because the read below already reflects them.
            self.watch.drain_buffer().for_each(drop);
            match inner.get_lock(&inner.options.namespace, &self.name).await {
                Ok(lock) => {
                    self.needs_read = false;
                    let leader = Leader::from_lock(lock);
                    if self.record_if_newer(leader.as_ref()) {
                        return Ok(leader);
                    }
                }
                Err(error) if error.is_retryable() => sleep(backoff.next_delay()).await,
                Err(error) => return Err(error),
            }
        }
    }

    fn record_if_newer(&mut self, leader: Option<&Leader>) -> bool {
        let Some(leader) = leader else { return !std::mem::replace(&mut self.is_vacant, true) };
        let current = (leader.token.0, leader.version);
        let is_newer = self.last_leader.is_none_or(|last_reported| current > last_reported);
        if is_newer {
            (self.last_leader, self.is_vacant) = (Some(current), false);
        }
        is_newer
    }

    fn may_affect_leader(&self, item: &WatchItem) -> bool {
        match item {
            WatchItem::Started { .. } | WatchItem::Gap { .. } => true,
            WatchItem::Progress(_) => false,
            WatchItem::Event(event) => match event.r#type() {
                EventType::Granted | EventType::Converted | EventType::ValueSet => true,
                EventType::Released | EventType::Expired | EventType::ForceReleased | EventType::Lost => {
                    self.detects_vacancies
                }
                _ => false,
            },
        }
    }
}
