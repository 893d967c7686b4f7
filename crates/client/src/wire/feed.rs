//! What a watch tells, across reconnects, nodes and failover.
//!
//! A feed resumes from the last revision that it has taken in. It takes in a whole answer or nothing of it, so it skips
//! nothing and repeats nothing. If the cluster no longer remembers what followed, the feed tells of a gap.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::watch_request::Target;
use leasehold_proto::v1::{self, Revision, WatchEvent};
use tonic::Code;

use crate::clock::Moment;
use crate::error::Error;
use crate::runtime::sleep;
use crate::wire::attempts::Attempts;
use crate::wire::backoff::Backoff;
use crate::wire::connection::Connection;
use crate::wire::subscription::Subscription;
use crate::wire::verdict::{Retry, Verdict};

/// How long a feed waits for a usable node before it looks again.
const NODE_WAIT: Duration = Duration::from_secs(60);
/// If some nodes have forgotten what followed, the feed waits this long for the others to find a leader. It is longer
/// than an election takes.
const NO_NEWS_MAX: Duration = Duration::from_secs(15);

/// An event on a watched lock or session, or on the watch itself.
#[derive(Debug, Clone, PartialEq)]
pub enum WatchItem {
    /// The watch has started. All events after this revision follow.
    Started {
        /// The starting revision.
        from: Revision,
    },
    /// An event on the target.
    Event(WatchEvent),
    /// The cluster no longer retains the events between these two revisions. If you derive state from the events, read
    /// it again. All events after `from` follow.
    Gap {
        /// The last revision before the gap.
        after: Revision,
        /// The revision at which the watch resumes.
        from: Revision,
    },
    /// There are no events for the target between the last event and this revision.
    Progress(Revision),
}

/// Orders revisions as they are in the log.
fn order(revision: Revision) -> (u64, u32) {
    (revision.index, revision.ordinal)
}

/// A watch that resumes by itself.
#[derive(Debug)]
pub(crate) struct Feed {
    connection: Arc<Connection>,
    namespace: String,
    target: Option<Target>,
    /// Everything up to here is taken in.
    after: Option<Revision>,
    /// The revision before a gap whose end is not known yet.
    lost_after: Option<Revision>,
    started: bool,
    subscription: Option<Subscription>,
    /// Whether the present subscription has had no answer yet.
    fresh: bool,
    /// The endpoint that failed last.
    avoid: Option<usize>,
    /// The endpoints that no longer know what followed `after`. A node that was restarted remembers less than the
    /// others.
    forgotten_by: BTreeSet<usize>,
    /// Since when there is such an endpoint.
    forgotten_since: Moment,
    backoff: Backoff,
    not_before: Option<Moment>,
    ready: VecDeque<WatchItem>,
}

impl Feed {
    pub(crate) fn new(
        connection: Arc<Connection>,
        namespace: String,
        target: Option<Target>,
        after: Option<Revision>,
    ) -> Self {
        Self {
            forgotten_since: connection.clock.now(),
            connection,
            namespace,
            target,
            after,
            lost_after: None,
            started: false,
            subscription: None,
            fresh: true,
            avoid: None,
            forgotten_by: BTreeSet::new(),
            backoff: Backoff::new(),
            not_before: None,
            ready: VecDeque::new(),
        }
    }

    /// Returns the next item. After an error there are no more: the client was closed, or the watch was refused.
    /// Dropping the future loses nothing.
    pub(crate) async fn next(&mut self) -> Result<WatchItem, Error> {
        loop {
            if let Some(item) = self.ready.pop_front() {
                return Ok(item);
            }
            let stop = self.connection.stop.clone();
            tokio::select! {
                biased;
                () = stop.cancelled() => return Err(Error::Closed),
                step = self.step() => step?,
            }
        }
    }

    /// Takes all items that are there, without waiting.
    pub(crate) fn take_ready(&mut self) -> impl Iterator<Item = WatchItem> {
        self.ready.drain(..)
    }

    /// Returns whether there are more events of this revision. An event that concerns several locks comes once for
    /// each.
    pub(crate) fn is_within(&self, revision: Revision) -> bool {
        matches!(self.ready.front(), Some(WatchItem::Event(event)) if event.revision == Some(revision))
    }

    async fn step(&mut self) -> Result<(), Error> {
        let Some(subscription) = &mut self.subscription else {
            self.subscribe().await;
            return Ok(());
        };
        match subscription.next().await {
            Some(Answer::Watch(answer)) => self.take_in(answer),
            Some(Answer::Error(error)) => self.refused(error)?,
            Some(other) => return Err(Error::unexpected(&other)),
            None => self.drop_subscription(Duration::ZERO),
        }
        Ok(())
    }

    async fn subscribe(&mut self) {
        if let Some(moment) = self.not_before {
            sleep(self.connection.left_until(moment)).await;
            self.not_before = None;
        }
        let endpoints = &self.connection.endpoints;
        let stream = match endpoints.pick_another(&self.forgotten_by, self.avoid) {
            Some(stream) => stream,
            None => match endpoints.stream(self.avoid, NODE_WAIT).await {
                Some(stream) => stream,
                // If all of them are something else than nodes, this comes at once.
                None => return self.pause(Duration::ZERO),
            },
        };
        let request =
            v1::WatchRequest { namespace: self.namespace.clone(), target: self.target.clone(), after: self.after };
        match stream.subscribe(request) {
            Ok(subscription) => {
                self.fresh = true;
                self.subscription = Some(subscription);
            }
            Err(_) => self.pause(Duration::ZERO),
        }
    }

    fn take_in(&mut self, answer: v1::WatchResponse) {
        let v1::WatchResponse { from, events, progress } = answer;
        if self.fresh {
            self.fresh = false;
            self.backoff.reset();
            self.avoid = None;
            let from = from.or(self.after).unwrap_or_default();
            if let Some(after) = self.lost_after.take() {
                self.ready.push_back(WatchItem::Gap { after, from });
            } else if !self.started {
                self.ready.push_back(WatchItem::Started { from });
            }
            self.started = true;
            self.after.get_or_insert(from);
        }
        for event in events {
            let Some(revision) = event.revision else { continue };
            self.advance(revision);
            self.ready.push_back(WatchItem::Event(event));
        }
        if let Some(revision) = progress {
            self.advance(revision);
            self.ready.push_back(WatchItem::Progress(revision));
        }
    }

    fn advance(&mut self, to: Revision) {
        if self.after.is_none_or(|after| order(after) < order(to)) {
            self.after = Some(to);
            self.forgotten_by.clear();
        }
    }

    fn refused(&mut self, error: v1::Error) -> Result<(), Error> {
        tracing::debug!(error = error.message, reason = error.reason, "a watch ended");
        let code = Code::from(error.code);
        if code == Code::OutOfRange && self.after.is_some() {
            if self.forgotten_by.is_empty() {
                self.forgotten_since = self.connection.clock.now();
            }
            self.give_up_on_it();
            self.drop_subscription(Duration::ZERO);
            return Ok(());
        }
        // A watch that has begun was cut off, perhaps because its reader was slow. It can go on, but a new watch is
        // told what is wrong.
        let goes_on = self.started && code == Code::ResourceExhausted;
        match Verdict::from(error) {
            Verdict::Final(rejection) if !goes_on => Err(Attempts::new(false).rejected(rejection)),
            Verdict::Final(_) => {
                self.drop_subscription(Duration::ZERO);
                Ok(())
            }
            Verdict::Again(Retry { after, .. }) => {
                // The node may have been cut off for hours, while the others went on.
                let no_news_for = self.connection.clock.now().since(self.forgotten_since);
                if !self.forgotten_by.is_empty() && no_news_for >= NO_NEWS_MAX {
                    self.give_up_on_it();
                }
                // Every next request tries another node first. If only this feed avoided the last node, it would go
                // back and forth between two that are cut off.
                if let Some(subscription) = &self.subscription {
                    self.connection.endpoints.demote(subscription.endpoint());
                }
                self.drop_subscription(after);
                Ok(())
            }
        }
    }

    /// Notes that the present endpoint will not tell what followed. If no other one may know, there is a gap.
    fn give_up_on_it(&mut self) {
        self.forgotten_by.extend(self.subscription.as_ref().map(Subscription::endpoint));
        if self.connection.endpoints.pick_another(&self.forgotten_by, None).is_none() {
            let after = self.after.take();
            self.lost_after = self.lost_after.or(after);
            self.forgotten_by.clear();
        }
    }

    fn drop_subscription(&mut self, at_least: Duration) {
        if let Some(subscription) = self.subscription.take() {
            self.avoid = Some(subscription.endpoint());
        }
        // A watch that has had an answer is resumed at once.
        if self.fresh || !at_least.is_zero() {
            self.pause(at_least);
        }
    }

    fn pause(&mut self, at_least: Duration) {
        let pause = self.backoff.step().max(at_least);
        self.not_before = Some(self.connection.clock.now().after(pause));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::poll;

    use super::*;
    use crate::ClientOptions;
    use crate::wire::endpoints::Endpoints;
    use crate::wire::failure::WRONG_PORT;

    /// A poll that does not end would hold a thread of the program, and with it whatever ends the program.
    #[test]
    fn where_no_node_answers_a_watch_pauses() {
        let (done, ended) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let only = ["127.0.0.1:1".to_owned()];
                let connection =
                    Connection::over(ClientOptions::new(&only), |_, _, _| Arc::new(Endpoints::of(&only, 0, 0)));
                (0..9).for_each(|_| connection.endpoints.failed(0, WRONG_PORT.to_owned()));
                let mut feed = Feed::new(connection, "default".to_owned(), None, None);
                done.send(poll!(pin!(feed.next())).is_pending()).unwrap();
            });
        });
        assert_eq!(ended.recv_timeout(Duration::from_secs(20)), Ok(true));
    }
}
