//! Tests of watches, elections and reentrant locks, as seen by the nodes.

use std::time::Duration;

use leasehold_client::{
    Client, ClientOptions, Error, EventType, LossReason, Revision, Token, Watch, WatchEvent, WatchItem, WatchTarget,
};
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;
use leasehold_proto::v1::{self, watch_request::Target};
use tonic::Code;

use crate::support::{FakeCluster, ManualTime, ReceivedCall};

fn revision_at(index: u64) -> Revision {
    Revision { index, ordinal: 0 }
}

fn granted_event(token: u64) -> WatchEvent {
    WatchEvent { r#type: EventType::Granted.into(), token, name: "a".to_owned(), ..WatchEvent::default() }
}

async fn next_item(watch: &mut Watch) -> WatchItem {
    watch.next().await.unwrap().unwrap()
}

#[tokio::test]
async fn watch_resumes_on_another_node_without_duplicates() {
    let (cluster, client) = FakeCluster::start_with_client(2).await;
    let mut watch = client.watch(WatchTarget::Lock("a".to_owned()));
    assert_eq!(next_item(&mut watch).await, WatchItem::Started { from: revision_at(10) });
    let first = cluster.next_watch().await;
    assert_eq!(first.request.target, Some(Target::Name("a".to_owned())));
    first.send_event(20, granted_event(1)).await;
    assert!(matches!(next_item(&mut watch).await, WatchItem::Event(event) if event.token == 1));
    assert_eq!(watch.revision(), Some(revision_at(20)));
    first.break_stream().await;
    let (item, second) = tokio::join!(next_item(&mut watch), async {
        let second = cluster.next_watch().await;
        assert_eq!(second.request.after, Some(revision_at(20)));
        second.send_start(20).await;
        second.send_event(30, granted_event(2)).await;
        second
    });
    assert!(matches!(item, WatchItem::Event(event) if event.token == 2));
    assert_ne!(second.node, first.node);
}

#[tokio::test]
async fn watch_revision_advances_only_after_last_event_of_revision() {
    let (cluster, client) = FakeCluster::start_with_client(1).await;
    let mut watch = client.watch(WatchTarget::Namespace);
    next_item(&mut watch).await;
    cluster.next_watch().await.send_events(20, [granted_event(1), granted_event(2)]).await;
    next_item(&mut watch).await;
    assert_eq!(watch.revision(), Some(revision_at(10)), "resuming after 20 would skip the second event");
    next_item(&mut watch).await;
    assert_eq!(watch.revision(), Some(revision_at(20)));
}

#[tokio::test]
async fn watch_reports_gap_when_revision_is_compacted() {
    let (cluster, client) = FakeCluster::start_with_client(1).await;
    let mut watch = client.watch_after(WatchTarget::Prefix("a".to_owned()), revision_at(5));
    let (item, again) = tokio::join!(next_item(&mut watch), async {
        let first = cluster.next_watch().await;
        assert_eq!(first.request.after, Some(revision_at(5)));
        first.fail(Code::OutOfRange, "REVISION_GONE").await;
        cluster.next_watch().await
    });
    assert_eq!(item, WatchItem::Gap { after: revision_at(5), from: revision_at(10) });
    again.send_event(20, granted_event(1)).await;
    assert!(matches!(next_item(&mut watch).await, WatchItem::Event(_)));
}

/// A restarted node retains fewer events than the others.
#[tokio::test]
async fn watch_tries_another_node_when_revision_is_compacted() {
    let (cluster, client) = FakeCluster::start_with_client(2).await;
    let mut watch = client.watch_after(WatchTarget::Prefix("a".to_owned()), revision_at(5));
    let (item, second) = tokio::join!(next_item(&mut watch), async {
        let first = cluster.next_watch().await;
        first.fail(Code::OutOfRange, "REVISION_GONE").await;
        let second = cluster.next_watch().await;
        assert_ne!(second.node, first.node);
        assert_eq!(second.request.after, Some(revision_at(5)));
        second.send_start(5).await;
        second
    });
    assert_eq!(item, WatchItem::Started { from: revision_at(5) });
    second.send_event(20, granted_event(1)).await;
    assert!(matches!(next_item(&mut watch).await, WatchItem::Event(event) if event.token == 1));
}

/// The node may be partitioned from the others for hours, so the client eventually reports a gap instead of waiting for
/// it.
#[tokio::test]
async fn watch_reports_gap_if_remaining_node_stays_leaderless() {
    let cluster = FakeCluster::start(2).await;
    let (clock, time) = ManualTime::with_clock();
    let client = Client::connect(ClientOptions { clock, ..cluster.options() }).await.unwrap();
    let mut watch = client.watch_after(WatchTarget::Prefix("a".to_owned()), revision_at(5));
    let (item, ()) = tokio::join!(next_item(&mut watch), async {
        let first = cluster.next_watch().await;
        first.fail(Code::OutOfRange, "REVISION_GONE").await;
        let second = cluster.next_watch().await;
        assert_ne!(second.node, first.node);
        second.fail(Code::Unavailable, "NO_LEADER").await;
        // The client retries at first, because an election may be in progress.
        let third = cluster.next_watch().await;
        assert_eq!((third.node, third.request.after), (second.node, Some(revision_at(5))));
        time.advance(Duration::from_secs(15));
        third.fail(Code::Unavailable, "NO_LEADER").await;
    });
    assert_eq!(item, WatchItem::Gap { after: revision_at(5), from: revision_at(10) });
}

#[tokio::test]
async fn watch_resumes_after_too_slow_error() {
    let (cluster, client) = FakeCluster::start_with_client(1).await;
    let mut watch = client.watch(WatchTarget::Namespace);
    next_item(&mut watch).await;
    let first = cluster.next_watch().await;
    assert_eq!(first.request.target, None);
    first.send_event(20, granted_event(1)).await;
    first.fail(Code::ResourceExhausted, "WATCH_TOO_SLOW").await;
    next_item(&mut watch).await;
    let (item, ()) = tokio::join!(next_item(&mut watch), async {
        let second = cluster.next_watch().await;
        assert_eq!(second.request.after, Some(revision_at(20)));
        second.send_start(20).await;
        second.send_event(30, granted_event(2)).await;
    });
    assert!(matches!(item, WatchItem::Event(event) if event.token == 2));
}

#[tokio::test]
async fn invalid_watch_returns_error_and_ends() {
    let (cluster, client) = FakeCluster::start_with_client(1).await;
    let mut watch = client.watch_after(WatchTarget::Lock("a".to_owned()), revision_at(5));
    let (item, ()) = tokio::join!(watch.next(), async {
        cluster.next_watch().await.fail(Code::InvalidArgument, "INVALID_FIELD").await;
    });
    assert!(matches!(item, Some(Err(Error::InvalidArgument { .. }))));
    assert!(watch.next().await.is_none());
}

fn leader_response(token: u64, version: u64, value: &str) -> Answer {
    let holder = v1::Holder {
        token,
        version,
        owner: format!("owner-{token}"),
        mode: v1::Mode::Exclusive.into(),
        value: value.into(),
        ..Default::default()
    };
    Answer::Get(v1::GetResponse { lock: Some(v1::LockInfo { holders: vec![holder], ..Default::default() }) })
}

async fn next_get(cluster: &mut FakeCluster) -> ReceivedCall {
    let call = cluster.next_skipping_renewals().await;
    assert!(matches!(call.operation, Operation::Get(_)), "{:?}", call.operation);
    call
}

#[tokio::test]
async fn election_observer_skips_duplicate_and_stale_leaders() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let mut leaders = client.election("a").observe();
    let (leader, ()) =
        tokio::join!(leaders.next(), async { next_get(&mut cluster).await.reply(leader_response(5, 0, "x")).await });
    let leader = leader.unwrap().unwrap();
    assert_eq!((leader.token, leader.owner.as_str(), leader.value.as_slice()), (Token(5), "owner-5", b"x".as_slice()));
    let watch = cluster.next_watch().await;
    let (leader, ()) = tokio::join!(leaders.next(), async {
        watch.send_event(20, granted_event(5)).await;
        // The first response is unchanged, and the second is older. The client reports neither.
        next_get(&mut cluster).await.reply(leader_response(5, 0, "x")).await;
        watch.send_event(21, granted_event(4)).await;
        next_get(&mut cluster).await.reply(leader_response(4, 9, "old")).await;
        watch.send_event(22, WatchEvent { r#type: EventType::ValueSet.into(), ..granted_event(5) }).await;
        next_get(&mut cluster).await.reply(leader_response(5, 1, "y")).await;
    });
    let leader = leader.unwrap().unwrap();
    assert_eq!((leader.token, leader.version, leader.value.as_slice()), (Token(5), 1, b"y".as_slice()));
}

#[tokio::test]
async fn proclaim_retries_on_version_conflict_and_fails_after_loss() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let campaigning = tokio::spawn(async move { client.election("a").campaign("x").await });
    let (request, call) = cluster.next_acquire().await;
    assert_eq!(request.value, b"x");
    call.reply_granted(5, 30_000, false).await;
    let mut leadership = campaigning.await.unwrap().unwrap();
    let set = |operation: &Operation| match operation {
        Operation::SetValue(set) => Some(set.clone()),
        _ => None,
    };
    let (proclaimed, ()) = tokio::join!(leadership.proclaim("y"), async {
        let (request, call) = cluster.next_matching_call(set).await;
        assert_eq!((request.token, request.version, request.value.as_slice()), (5, 0, b"y".as_slice()));
        // Simulate an earlier request that was applied, but whose response was lost.
        let conflict = v1::SetValueResponse { version: 1, ..Default::default() };
        call.reply(Answer::SetValue(conflict)).await;
        let (request, call) = cluster.next_matching_call(set).await;
        assert_eq!(request.version, 1);
        call.reply(Answer::SetValue(v1::SetValueResponse { set: true, version: 2, ..Default::default() })).await;
    });
    proclaimed.unwrap();
    assert_eq!((leadership.version(), leadership.value()), (2, b"y".as_slice()));
    let (proclaimed, ()) = tokio::join!(leadership.proclaim("z"), async {
        let reason = LossReason::Forced.into();
        let gone = v1::SetValueResponse { not_held: true, reason, ..Default::default() };
        cluster.next_matching_call(set).await.1.reply(Answer::SetValue(gone)).await;
    });
    assert_eq!(proclaimed, Err(Error::NotHeld { reason: Some(LossReason::Forced) }));
    assert!(!leadership.is_leader());
}

#[tokio::test]
async fn reentry_into_lost_lock_fails_until_its_guards_are_dropped() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let (lock, me) = (client.reentrant("a"), client.new_actor());
    let acquire = || {
        let (lock, me) = (lock.clone(), me.clone());
        tokio::spawn(async move { lock.acquire(&me).await })
    };
    let acquiring = acquire();
    cluster.next_acquire().await.1.reply_granted(1, 30_000, false).await;
    let lost = acquiring.await.unwrap().unwrap();
    let watch = cluster.next_watch().await;
    watch.send_event(20, WatchEvent { r#type: EventType::ForceReleased.into(), ..granted_event(1) }).await;
    lost.lost().await;
    let error = Some(Error::NotHeld { reason: Some(LossReason::Forced) });
    assert_eq!(lock.try_acquire(&me).await.err(), error);
    assert_eq!(lock.acquire_timeout(&me, Duration::from_secs(20)).await.err(), error);
    assert_eq!(lock.acquire(&me).await.err(), error);
    assert_eq!((lost.token(), lost.depth()), (Token(1), 1));
    drop(lost);
    let acquiring = acquire();
    cluster.next_acquire().await.1.reply_granted(2, 30_000, false).await;
    let again = acquiring.await.unwrap().unwrap();
    assert_eq!((again.token(), again.depth()), (Token(2), 1));
    let waited = tokio::time::timeout(Duration::from_secs(20), client.reentrant("a").acquire(&me)).await;
    assert_eq!(waited.unwrap().unwrap().token(), Token(2));
}
