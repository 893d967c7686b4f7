//! Watches that keep resuming on other nodes. Each must deliver exactly the log's events, in order (C19).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_client::CancellationToken;
use leasehold_proto::v1::watch_request::Target;
use leasehold_proto::v1::{self, EventType};
use leasehold_state_machine::{Event, EventKind, LossReason, Revision};
use leasehold_testkit::workload::ConnectionPool;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};
use tonic_types::StatusExt;
use turmoil::Sim;

use super::by_owner::LOCK_PREFIX;
use super::clock::HostClock;
use super::host::client_options;
use super::monitor::Monitor;
use crate::random::SeededRng;

pub(super) const HOST_NAME: &str = "watcher";
/// Short enough that the watch of a single lock often resumes from a progress message.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_millis(400);
const STREAM_DURATION_MS: Range<u64> = 20..1_500;
const RESUME_DELAY_MS: Range<u64> = 0..600;

/// The revision, type, lock, token and owner of an event.
type EventSummary = (Revision, EventType, String, u64, String);

/// What one node delivered to one watch.
struct WatchStream {
    target: Option<Target>,
    from: Revision,
    /// The revision of the last event or progress message.
    until: Revision,
    events: Vec<EventSummary>,
}

/// The watches and their streams. Cheap to clone.
#[derive(Clone)]
pub(super) struct Watches {
    monitor: Monitor,
    streams: Arc<Mutex<Vec<WatchStream>>>,
}

impl Watches {
    pub(super) fn new(monitor: Monitor) -> Self {
        Self { monitor, streams: Arc::default() }
    }

    /// Adds the client host, which runs until `stop`.
    pub(super) fn add_host(&self, sim: &mut Sim<'_>, seed: u64, stop: CancellationToken) {
        let watches = self.clone();
        sim.host(HOST_NAME, move || watches.clone().run(SeededRng::seed_from_u64(seed), stop.clone()));
    }

    async fn run(self, mut random: SeededRng, stop: CancellationToken) -> turmoil::Result {
        let connections = ConnectionPool::new(&client_options(HostClock::default()));
        let prefix_or_namespace = random.random::<bool>().then(|| Target::Prefix(LOCK_PREFIX.to_owned()));
        let targets = [prefix_or_namespace, Some(Target::Name(format!("{LOCK_PREFIX}0")))];
        let watches = targets.map(|target| self.watch_forever(&connections, target, SeededRng::from_rng(&mut random)));
        stop.run_until_cancelled(join_all(watches)).await;
        Ok(())
    }

    async fn watch_forever(&self, connections: &ConnectionPool, target: Option<Target>, mut random: SeededRng) {
        let mut request = v1::WatchRequest { target, ..Default::default() };
        loop {
            let node = random.random_range(0..connections.node_count());
            let duration = Duration::from_millis(random.random_range(STREAM_DURATION_MS));
            let ended = timeout(duration, Box::pin(self.read_stream(connections, node, &mut request))).await;
            let error = ended.ok().and_then(Result::err);
            let code = error.as_ref().map(Status::code);
            self.monitor.log(format_args!("watch on node {} ends with {code:?}: {request:?}", node + 1));
            let details = error.and_then(|error| error.get_details_error_info());
            if details.is_some_and(|details| details.reason == "REVISION_AHEAD") {
                self.record_violation(&format!("a node rejects a revision that was delivered: {request:?}"));
            }
            // A node that restarted or installed a snapshot lacks earlier events, but another may have them.
            if random.random_ratio(1, if code == Some(Code::OutOfRange) { 2 } else { 10 }) {
                request.after = None;
            }
            sleep(Duration::from_millis(random.random_range(RESUME_DELAY_MS))).await;
        }
    }

    /// Records the messages of one stream, and advances `request.after`.
    async fn read_stream(
        &self,
        connections: &ConnectionPool,
        node: usize,
        request: &mut v1::WatchRequest,
    ) -> tonic::Result<()> {
        let Some(mut client) = connections.lock_service_client(node, false).await else { return Ok(()) };
        let sent_index = self.monitor.highest_applied_index();
        let mut messages = client.watch(request.clone()).await?.into_inner();
        let Some(first) = messages.message().await? else { return Ok(()) };
        let (from, is_resumed) = (revision(first.from), request.after.is_some());
        let is_valid_start = if is_resumed { from == revision(request.after) } else { from.index >= sent_index };
        if !is_valid_start {
            self.record_violation(&format!("{request:?}, sent after index {sent_index}, starts at {from:?}"));
        }
        self.monitor.record_cases(if is_resumed { "watches/resumed" } else { "watches/started" }, 1);
        request.after = first.from;
        let position = self.streams.lock().len();
        self.streams.lock().push(WatchStream { target: request.target.clone(), from, until: from, events: Vec::new() });
        while let Some(message) = messages.message().await? {
            self.monitor.record_cases("watches/progress", message.progress.is_some().into());
            request.after = message.events.last().map_or(message.progress, |event| event.revision);
            let stream = &mut self.streams.lock()[position];
            stream.until = revision(request.after);
            for event in message.events {
                stream.events.push((revision(event.revision), event.r#type(), event.name, event.token, event.owner));
            }
        }
        Ok(())
    }

    /// Compares all streams with the events of the log.
    pub(super) fn check(&self, events: &[Event]) {
        let logged: Vec<_> = events.iter().flat_map(summarize).collect();
        for stream in self.streams.lock().iter() {
            self.monitor.record_cases("watches/events", stream.events.len() as u64);
            if let Some(problem) = stream.find_difference(&logged) {
                self.record_violation(&problem);
            }
        }
    }

    fn record_violation(&self, problem: &str) {
        self.monitor.record_violation(format!("C19 (watches deliver the events of the log): {problem}"));
    }
}

impl WatchStream {
    fn find_difference(&self, logged: &[EventSummary]) -> Option<String> {
        let Self { target, from, until, events } = self;
        if until < from {
            return Some(format!("the watch of {target:?} went back from {from:?} to {until:?}"));
        }
        let is_watched = |name: &String| match target {
            Some(Target::Name(watched)) => name == watched,
            Some(Target::Prefix(prefix)) => name.starts_with(prefix),
            _ => true,
        };
        let mut expected = logged.iter().filter(|(at, _, name, ..)| from < at && at <= until && is_watched(name));
        let mut pairs = events.iter().map(Some).chain([None]).map(|delivered| (delivered, expected.next()));
        let (delivered, expected) = pairs.find(|(delivered, expected)| delivered != expected)?;
        Some(format!("the watch of {target:?} after {from:?} delivered {delivered:?} instead of {expected:?}"))
    }
}

fn revision(message: Option<v1::Revision>) -> Revision {
    let message = message.expect("every message and event has a revision");
    Revision { index: message.index, ordinal: message.ordinal }
}

/// Returns what a watch of the whole namespace must deliver for an event.
fn summarize(event: &Event) -> Vec<EventSummary> {
    let summary = |kind, name: &str, token, owner: &str| (event.revision, kind, name.into(), token, owner.into());
    match &event.kind {
        EventKind::Granted { grant, owner, .. } => {
            grant.grants.iter().map(|lock| summary(EventType::Granted, &lock.name, lock.token.0, owner)).collect()
        }
        EventKind::Queued { locks, owner, .. } => {
            locks.iter().map(|lock| summary(EventType::Queued, &lock.name, 0, owner)).collect()
        }
        EventKind::WaitEnded { names, owner, .. } => {
            names.iter().map(|name| summary(EventType::WaitEnded, name, 0, owner)).collect()
        }
        EventKind::GrantEnded { name, token, owner, reason, .. } => {
            let kind = match reason {
                LossReason::Released => EventType::Released,
                LossReason::Expired => EventType::Expired,
                LossReason::Forced => EventType::ForceReleased,
                _ => EventType::Lost,
            };
            vec![summary(kind, name, token.0, owner)]
        }
        EventKind::Converted { name, token, owner, .. } => vec![summary(EventType::Converted, name, token.0, owner)],
        EventKind::ValueSet { name, token, .. } => vec![summary(EventType::ValueSet, name, token.0, "")],
        EventKind::SessionOpened { owner, .. } => vec![summary(EventType::SessionOpened, "", 0, owner)],
        EventKind::SessionEnded { owner, .. } => vec![summary(EventType::SessionLost, "", 0, owner)],
        EventKind::WaitAbandoned { .. } => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_repeated_reordered_and_extra_events_are_detected() {
        let at = |index| Revision { index, ordinal: 0 };
        let event = |index| (at(index), EventType::Granted, "a".to_owned(), index, String::new());
        let difference = |delivered: &[u64]| {
            let events = delivered.iter().copied().map(event).collect();
            WatchStream { target: None, from: at(1), until: at(3), events }.find_difference(&[1, 2, 3, 4].map(event))
        };
        assert_eq!(difference(&[2, 3]), None);
        for delivered in [&[2][..], &[3], &[2, 2, 3], &[3, 2], &[1, 2, 3], &[2, 3, 4]] {
            assert!(difference(delivered).is_some(), "{delivered:?}");
        }
    }
}
