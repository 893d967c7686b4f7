//! Tests of watches with synthetic events.

use leasehold_consensus::{ApplyObserver, runtime};
use leasehold_state_machine::{EntryId, EventKind, FencingToken, LeaseId, LogTime, LossReason, Mode, StateMachine};

use super::super::filter::WatchTarget;
use super::super::ring::last_revision_of;
use super::*;
use crate::options::FrontendOptions;

/// A fake node that applies synthetic events.
struct FakeNode {
    event_bus: Arc<EventBus>,
    state: StateMachine,
    index: u64,
}

impl FakeNode {
    fn new(watch_events_max: usize) -> Self {
        let options = FrontendOptions { watch_events_max, watches_max: 3, ..FrontendOptions::default() };
        let event_bus = EventBus::new(&options, leasehold_consensus::clock::Clock::system());
        runtime::spawn(Arc::clone(&event_bus).run());
        Self { event_bus, state: StateMachine::new(), index: 0 }
    }

    /// Applies an entry in which these locks are lost.
    fn apply_losses(&mut self, names: &[&str]) {
        self.index += 1;
        self.state.apply_blank(EntryId { index: self.index, ..Default::default() });
        let event = |(ordinal, name): (u32, &&str)| Event {
            revision: Revision { index: self.index, ordinal },
            time: LogTime(self.index),
            namespace: "default".into(),
            kind: EventKind::GrantEnded {
                name: (*name).into(),
                token: FencingToken(self.index),
                mode: Mode::Exclusive,
                lease: LeaseId(1),
                owner: "me".into(),
                reason: LossReason::Released,
                note: String::new(),
                reserved_ms: 0,
                exit_status: None,
            },
        };
        let events = (0..).zip(names).map(event).collect();
        self.event_bus.on_applied(events, &self.state);
    }

    fn install_snapshot(&mut self, index: u64) {
        self.index = index;
        self.state.apply_blank(EntryId { index, ..Default::default() });
        self.state = StateMachine::from_rows(self.state.to_rows()).unwrap();
        self.event_bus.reset(&self.state);
    }

    async fn wait_until_notified(&self) {
        while self.event_bus.notified_up_to().index < self.index {
            tokio::task::yield_now().await;
        }
    }

    async fn watch_after(&self, target: WatchTarget, revision: Revision) -> Result<Watcher, CallError> {
        let filter = WatchFilter { namespace: "default".into(), target };
        let mut watcher = Watcher::register(&self.event_bus, filter, Duration::from_millis(20))?;
        watcher.resume_after(revision).await?;
        watcher.unsent_start_revision = None;
        Ok(watcher)
    }

    async fn watch(&self, name: &str) -> Watcher {
        self.watch_after(WatchTarget::Lock(name.into()), last_revision_of(self.index)).await.unwrap()
    }
}

/// Returns the log indexes of the events in the next message, skipping progress messages.
async fn next_event_indexes(watcher: &mut Watcher) -> Vec<u64> {
    loop {
        let message = watcher.next().await.unwrap();
        if message.progress.is_none() {
            return message.events.iter().map(|event| event.revision.unwrap().index).collect();
        }
    }
}

async fn next_error(watcher: &mut Watcher) -> CallError {
    loop {
        match watcher.next().await {
            Ok(message) => assert!(message.events.is_empty(), "got events after a gap: {message:?}"),
            Err(error) => return error,
        }
    }
}

#[tokio::test]
async fn idle_watch_survives_eviction_of_unrelated_events() {
    let mut node = FakeNode::new(8);
    let mut watcher = node.watch("quiet").await;
    for _ in 0..5 {
        for _ in 0..8 {
            node.apply_losses(&["busy"]);
        }
        node.wait_until_notified().await;
    }
    node.apply_losses(&["quiet"]);
    assert_eq!(next_event_indexes(&mut watcher).await, [41]);
    node.apply_losses(&["busy"]);
    let progress = watcher.next().await.unwrap().progress;
    assert_eq!(progress, Some(convert::revision(last_revision_of(42))), "progress includes filtered events");
}

#[tokio::test]
async fn slow_watch_fails_with_its_last_revision() {
    let mut node = FakeNode::new(8);
    let mut watcher = node.watch("a").await;
    node.apply_losses(&["a"]);
    assert_eq!(next_event_indexes(&mut watcher).await, [1]);
    for _ in 0..30 {
        node.apply_losses(&["a"]);
    }
    let error = next_error(&mut watcher).await;
    let oldest = Revision { index: 23, ordinal: 0 };
    assert_eq!(error, CallError::WatchTooSlow { revision: last_revision_of(1), oldest });
    drop(watcher);
    assert_eq!(node.event_bus.watch_count(), 0, "the watch is unregistered");
    let mut resumed = node.watch_after(WatchTarget::Lock("a".into()), oldest).await.unwrap();
    assert_eq!(next_event_indexes(&mut resumed).await, (24..=31).collect::<Vec<_>>());
}

#[tokio::test]
async fn large_entry_is_split_into_messages_without_duplicates() {
    let mut node = FakeNode::new(10_000);
    let mut watcher = node.watch_after(WatchTarget::Prefix("a".into()), last_revision_of(0)).await.unwrap();
    let names = vec!["a"; 600];
    node.apply_losses(&names);
    node.apply_losses(&["b"]);
    node.apply_losses(&["a"]);
    let mut ordinals = Vec::new();
    while ordinals.len() < 601 {
        let message = watcher.next().await.unwrap();
        assert!(message.events.len() <= EVENTS_PER_MESSAGE);
        ordinals.extend(message.events.iter().map(|event| event.revision.unwrap().ordinal));
    }
    assert_eq!(ordinals, (0..600).chain([0]).collect::<Vec<_>>());
}

#[tokio::test]
async fn snapshot_ends_watches_that_missed_events() {
    let mut node = FakeNode::new(100);
    let (mut lagging, mut quiet) = (node.watch("a").await, node.watch("b").await);
    node.apply_losses(&["a"]);
    node.wait_until_notified().await;
    node.install_snapshot(500);
    node.apply_losses(&["a", "b"]);
    for watcher in [&mut lagging, &mut quiet] {
        match next_error(watcher).await {
            CallError::RevisionCompacted { oldest, .. } => assert_eq!(oldest, last_revision_of(500)),
            other => panic!("{other:?}"),
        }
    }
    let mut restarted = node.watch_after(WatchTarget::Namespace, last_revision_of(500)).await.unwrap();
    assert_eq!(next_event_indexes(&mut restarted).await, [501, 501]);
}

#[tokio::test]
async fn watch_count_is_limited_and_close_ends_watches() {
    let node = FakeNode::new(100);
    let mut watchers = [node.watch("a").await, node.watch("a").await, node.watch("b").await];
    let error = node.watch_after(WatchTarget::Namespace, last_revision_of(0)).await.unwrap_err();
    assert_eq!(error, CallError::LimitReached { limit: "watches_max", max: 3 });
    node.event_bus.close();
    for watcher in &mut watchers {
        assert_eq!(next_error(watcher).await, CallError::Stopping);
    }
    assert_eq!(node.watch_after(WatchTarget::Namespace, last_revision_of(0)).await.unwrap_err(), CallError::Stopping);
}

#[tokio::test]
async fn watch_from_past_revision_skips_unrelated_events() {
    let mut node = FakeNode::new(8);
    // The event bus's task runs only while there is a watch.
    let other = node.watch("other").await;
    node.apply_losses(&["busy"]);
    node.wait_until_notified().await;
    drop(other);
    let mut watcher = node.watch_after(WatchTarget::Lock("quiet".into()), last_revision_of(0)).await.unwrap();
    // The client does not read during these entries.
    for _ in 0..5 {
        for _ in 0..8 {
            node.apply_losses(&["busy"]);
        }
        node.wait_until_notified().await;
    }
    node.apply_losses(&["quiet"]);
    assert_eq!(next_event_indexes(&mut watcher).await, [42]);
}

#[tokio::test]
async fn apply_does_not_wake_event_bus_without_watches() {
    let mut node = FakeNode::new(100);
    node.apply_losses(&["a"]);
    // The event bus's task cannot run until this task yields.
    assert!(!node.event_bus.take_wakeup());
    let mut watcher = node.watch_after(WatchTarget::Lock("a".into()), last_revision_of(0)).await.unwrap();
    node.apply_losses(&["a"]);
    assert!(node.event_bus.take_wakeup());
    node.apply_losses(&["b"]);
    assert_eq!(next_event_indexes(&mut watcher).await, [1, 2]);
    node.wait_until_notified().await;
    drop(watcher);
    node.apply_losses(&["a"]);
    assert!(!node.event_bus.take_wakeup());
    // A later watch also receives the events that were applied while there was no watch.
    let mut late = node.watch_after(WatchTarget::Lock("a".into()), last_revision_of(2)).await.unwrap();
    assert_eq!(next_event_indexes(&mut late).await, [4]);
    node.apply_losses(&["a"]);
    assert_eq!(next_event_indexes(&mut late).await, [5]);
}

#[tokio::test]
async fn watch_ends_when_node_loses_leader() {
    let node = FakeNode::new(8);
    let mut watcher = node.watch("a").await;
    let notifier = async {
        loop {
            node.event_bus.notify_leader_lost();
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        error = next_error(&mut watcher) => assert_eq!(error, CallError::WatchLeaderLost),
        () = notifier => {}
    }
}
