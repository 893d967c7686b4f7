//! Ordering, resumption, filtering and limits of watches.

use std::time::Duration;

use leasehold_consensus::Tuning;
use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::EventType as Type;
use leasehold_proto::v1::watch_request::Target;
use tonic::transport::Endpoint;
use tonic::{Code, Status, Streaming};
use tonic_types::StatusExt;

use crate::server::{
    Server, ServerConfig, acquire_request, code_and_reason, session_acquire_request, session_id, spawn_waiter,
    with_timeout,
};

/// A watch stream that is read one event at a time.
struct Watch {
    messages: Streaming<v1::WatchResponse>,
    start_revision: v1::Revision,
    events: Vec<v1::WatchEvent>,
}

fn watch_all_request() -> v1::WatchRequest {
    v1::WatchRequest::default()
}

fn watch_target_request(target: Target) -> v1::WatchRequest {
    v1::WatchRequest { target: Some(target), ..watch_all_request() }
}

fn watch_lock_request(name: &str) -> v1::WatchRequest {
    watch_target_request(Target::Name(name.into()))
}

fn resume_after(revision: v1::Revision, request: v1::WatchRequest) -> v1::WatchRequest {
    v1::WatchRequest { after: Some(revision), ..request }
}

impl Watch {
    async fn try_open(server: &Server, request: v1::WatchRequest) -> Result<Self, Status> {
        let mut messages = server.lock_client().watch(request).await?.into_inner();
        let first = with_timeout(messages.message()).await?.expect("no first watch message");
        assert!(first.events.is_empty() && first.progress.is_none());
        Ok(Self { messages, start_revision: first.from.expect("no start revision"), events: Vec::new() })
    }

    async fn open(server: &Server, request: v1::WatchRequest) -> Self {
        Self::try_open(server, request).await.unwrap()
    }

    async fn try_next(&mut self) -> Result<v1::WatchEvent, Status> {
        while self.events.is_empty() {
            let message = with_timeout(self.messages.message()).await?.expect("the watch ended unexpectedly");
            assert!(message.from.is_none(), "sent only once");
            self.events = message.events;
        }
        Ok(self.events.remove(0))
    }

    async fn next(&mut self) -> v1::WatchEvent {
        self.try_next().await.unwrap()
    }

    /// Returns the type, lock name and fencing token of the next `count` events.
    async fn read_events(&mut self, count: usize) -> Vec<(Type, String, u64)> {
        let mut read = Vec::new();
        for _ in 0..count {
            let event = self.next().await;
            read.push((event.r#type(), event.name, event.token));
        }
        read
    }
}

fn event_summary(kind: Type, name: &str, token: u64) -> (Type, String, u64) {
    (kind, name.into(), token)
}

#[tokio::test]
async fn events_arrive_in_order_with_all_fields() {
    let server = Server::start().await;
    server.open_session(1).await;
    let mut watch = Watch::open(&server, watch_all_request()).await;
    let shared = server.acquire_now(session_acquire_request(1, "a", v1::Mode::Shared, None)).await;
    let convert = v1::AcquireRequest {
        locks: vec![v1::LockRequest { name: "a".into(), ..Default::default() }],
        replaces: shared.token,
        ..Default::default()
    };
    let exclusive = server.acquire_now(convert).await;
    let waiter = spawn_waiter(&server, acquire_request("a", Some(30_000))).await;
    let value = v1::SetValueRequest { name: "a".into(), token: exclusive.token, value: vec![5], ..Default::default() };
    server.lock_client().set_value(value).await.unwrap();
    let (name, reason) = ("a".into(), "stuck".into());
    let force = v1::ForceReleaseRequest { name, token: exclusive.token, reason, ..Default::default() };
    server.lock_client().force_release(force).await.unwrap();
    let last = crate::server::expect_granted(with_timeout(waiter).await.unwrap().unwrap()).grants[0].token;
    server.release("a", last).await;
    server.lock_client().close_lease(v1::CloseLeaseRequest { lease: session_id(1) }).await.unwrap();

    let mut events = Vec::new();
    while events.last().is_none_or(|event: &v1::WatchEvent| event.r#type() != Type::SessionLost) {
        events.push(watch.next().await);
    }
    let actual: Vec<_> = events.iter().map(|event| (event.r#type(), event.name.clone(), event.token)).collect();
    assert_eq!(
        actual,
        [
            event_summary(Type::Granted, "a", shared.token),
            event_summary(Type::Converted, "a", exclusive.token),
            event_summary(Type::Granted, "a", exclusive.token),
            event_summary(Type::Queued, "a", 0),
            event_summary(Type::ValueSet, "a", exclusive.token),
            event_summary(Type::ForceReleased, "a", exclusive.token),
            event_summary(Type::Granted, "a", last),
            event_summary(Type::Released, "a", last),
            event_summary(Type::SessionLost, "", 0),
        ]
    );
    assert_eq!((events[0].mode(), events[0].lease.as_str()), (v1::Mode::Shared, &*session_id(1)));
    assert_eq!((events[0].owner.as_str(), events[0].namespace.as_str()), ("session 1", "default"));
    assert_eq!((events[1].replaced, events[1].mode()), (shared.token, v1::Mode::Exclusive));
    assert_eq!((events[3].owner.as_str(), events[3].lease.as_str()), ("tester", ""));
    assert_eq!((events[4].version, events[4].value.as_slice()), (1, &[5][..]));
    assert_eq!((events[5].note.as_str(), events[5].reason()), ("stuck", v1::LossReason::Forced));
    assert_eq!((events[8].lease.as_str(), events[8].reason()), (&*session_id(1), v1::LossReason::LeaseClosed));
    let revisions: Vec<_> = events.iter().map(|e| e.revision.unwrap()).map(|r| (r.index, r.ordinal)).collect();
    assert!(revisions.is_sorted_by(|a, b| a < b), "{revisions:?}");
    assert!(revisions[0].0 > watch.start_revision.index, "earlier events are not delivered");
    assert!(events.is_sorted_by_key(|event| event.at_ms));
}

#[tokio::test]
async fn watch_filters_by_name_prefix_session_and_namespace() {
    let server = Server::start().await;
    for session in [1, 2] {
        server.open_session(session).await;
    }
    let session = watch_target_request(Target::Session(session_id(1)));
    let prefix = watch_target_request(Target::Prefix("jobs/".into()));
    let elsewhere = v1::WatchRequest { namespace: "elsewhere".into(), ..watch_all_request() };
    let mut by_name = Watch::open(&server, watch_lock_request("jobs/1")).await;
    let mut by_prefix = Watch::open(&server, prefix).await;
    let mut by_session = Watch::open(&server, session).await;
    let mut in_namespace = Watch::open(&server, elsewhere).await;

    let mut several = session_acquire_request(1, "jobs/1", v1::Mode::Exclusive, None);
    several.locks.push(v1::LockRequest { name: "other".into(), ..Default::default() });
    several.locks.push(v1::LockRequest { name: "jobs/2".into(), ..Default::default() });
    let grants =
        crate::server::expect_granted(server.lock_client().acquire(several).await.unwrap().into_inner()).grants;
    let second = server.acquire_now(session_acquire_request(2, "jobs/3", v1::Mode::Exclusive, None)).await;
    let foreign = v1::AcquireRequest { namespace: "elsewhere".into(), ..acquire_request("jobs/1", None) };
    let foreign = server.acquire_now(foreign).await;
    server.release("jobs/1", grants[0].token).await;

    let granted = |grant: &v1::Grant| event_summary(Type::Granted, &grant.name, grant.token);
    let lost = event_summary(Type::Released, "jobs/1", grants[0].token);
    assert_eq!(by_name.read_events(2).await, [granted(&grants[0]), lost.clone()]);
    let expected = [granted(&grants[0]), granted(&grants[2]), granted(&second), lost.clone()];
    assert_eq!(by_prefix.read_events(4).await, expected);
    assert_eq!(by_session.read_events(4).await, [granted(&grants[0]), granted(&grants[1]), granted(&grants[2]), lost]);
    assert_eq!(in_namespace.read_events(1).await, [granted(&foreign)]);
}

#[tokio::test]
async fn watch_resumes_from_event_or_read_revision() {
    let server = Server::start().await;
    let mut watch = Watch::open(&server, watch_all_request()).await;
    let mut tokens = Vec::new();
    for name in ["a", "b", "c"] {
        tokens.push(server.hold_lock(name).await.0.token);
    }
    assert_eq!(watch.read_events(1).await[0].2, tokens[0]);
    let second = watch.next().await;
    drop(watch);
    server.release("a", tokens[0]).await;
    let mut resumed = Watch::open(&server, resume_after(second.revision.unwrap(), watch_all_request())).await;
    assert_eq!(resumed.start_revision, second.revision.unwrap());
    assert_eq!(
        resumed.read_events(2).await,
        [event_summary(Type::Granted, "c", tokens[2]), event_summary(Type::Released, "a", tokens[0])]
    );

    // A watch that starts at a read's revision misses no events.
    let read = server.get_lock("b").await;
    server.release("b", tokens[1]).await;
    let then = v1::Revision { index: read.revision, ordinal: u32::MAX };
    let mut following = Watch::open(&server, resume_after(then, watch_lock_request("b"))).await;
    assert_eq!(following.read_events(1).await, [event_summary(Type::Released, "b", tokens[1])]);
}

/// A cluster that was bootstrapped again restarts its revisions, so an old revision would refer to a different event.
#[tokio::test]
async fn watch_from_future_revision_is_rejected() {
    let server = Server::start().await;
    let applied = server.node.state().last_applied().unwrap().index;
    let far = v1::Revision { index: applied + 1_000_000, ordinal: 0 };
    let status = Watch::try_open(&server, resume_after(far, watch_all_request())).await.map(drop).unwrap_err();
    assert_eq!(code_and_reason::<()>(Err(status)), (Code::OutOfRange, "REVISION_AHEAD".into()));
}

#[tokio::test]
async fn watch_from_evicted_revision_returns_out_of_range() {
    let options = FrontendOptions { watch_events_max: 4, ..FrontendOptions::default() };
    let server = Server::start_with(options).await;
    let watch = Watch::open(&server, watch_all_request()).await;
    for i in 0..10 {
        server.hold_lock(&format!("lock-{i}")).await;
    }
    let status =
        Watch::try_open(&server, resume_after(watch.start_revision, watch_all_request())).await.map(drop).unwrap_err();
    assert_eq!(status.code(), Code::OutOfRange);
    let info = status.get_details_error_info().unwrap();
    assert_eq!(info.reason, "REVISION_GONE");
    let (index, ordinal) = (info.metadata["revision_index"].parse(), info.metadata["revision_ordinal"].parse());
    let oldest = v1::Revision { index: index.unwrap(), ordinal: ordinal.unwrap() };
    assert!(status.message().contains(&oldest.index.to_string()), "{status:?}");
    let mut rest = Watch::open(&server, resume_after(oldest, watch_all_request())).await;
    let names: Vec<String> = rest.read_events(4).await.into_iter().map(|(_, name, _)| name).collect();
    assert_eq!(names, ["lock-6", "lock-7", "lock-8", "lock-9"], "nothing is missing after the oldest");
}

/// Sets a 4 KiB value on lock `a`.
async fn set_large_value(server: &Server, token: u64, version: u64) {
    let value = vec![b'x'; 4_096];
    let request = v1::SetValueRequest { name: "a".into(), token, version, value, ..Default::default() };
    assert!(with_timeout(server.lock_client().set_value(request)).await.unwrap().into_inner().set);
}

#[tokio::test]
async fn slow_watcher_is_disconnected_without_affecting_others() {
    let options = FrontendOptions { watch_events_max: 64, ..FrontendOptions::default() };
    let server = Server::start_with(options).await;
    let (grant, _) = server.hold_lock("a").await;
    // Use small flow control windows to minimize the data in flight.
    let narrow = Endpoint::from_shared(format!("http://{}", server.grpc_addr)).unwrap();
    let narrow = narrow.initial_stream_window_size(65_535).initial_connection_window_size(65_535);
    let mut locks = v1::lock_service_client::LockServiceClient::new(narrow.connect().await.unwrap());
    let mut slow = locks.watch(watch_lock_request("a")).await.unwrap().into_inner();
    let mut quick = Watch::open(&server, watch_lock_request("a")).await;
    for version in 0..600 {
        set_large_value(&server, grant.token, version).await;
        assert_eq!(quick.next().await.version, version + 1);
    }
    let mut seen = slow.message().await.unwrap().unwrap().from.unwrap();
    let mut count = 0;
    let status = loop {
        match with_timeout(slow.message()).await {
            Ok(Some(message)) => {
                for event in message.events {
                    assert_eq!(event.version, count + 1, "no gap in the events");
                    (seen, count) = (event.revision.unwrap(), event.version);
                }
            }
            Ok(None) => panic!("ended without an error"),
            Err(status) => break status,
        }
    };
    assert!(count < 500, "received {count} events");
    let info = status.get_details_error_info().unwrap();
    assert_eq!((status.code(), info.reason.as_str()), (Code::ResourceExhausted, "WATCH_TOO_SLOW"));
    let reported_index: u64 = info.metadata["revision_index"].parse().unwrap();
    assert!(reported_index >= seen.index && reported_index < seen.index + 64, "last seen {seen:?}: {status:?}");
    server.release("a", grant.token).await;
    assert_eq!(quick.next().await.r#type(), Type::Released);
}

#[tokio::test]
async fn idle_watch_receives_progress_notifications() {
    let options = FrontendOptions { progress_interval: Duration::from_millis(50), ..FrontendOptions::default() };
    let server = Server::start_with(options).await;
    let mut watch = Watch::open(&server, watch_lock_request("quiet")).await;
    server.hold_lock("busy").await;
    let applied = server.node.state().last_applied().unwrap().index;
    let progress_revision = loop {
        let message = with_timeout(watch.messages.message()).await.unwrap().unwrap();
        assert!(message.events.is_empty());
        let progress = message.progress.unwrap();
        if progress.index >= applied {
            break progress;
        }
    };
    let mut resumed = Watch::open(&server, resume_after(progress_revision, watch_lock_request("quiet"))).await;
    let (grant, _) = server.hold_lock("quiet").await;
    assert_eq!(resumed.read_events(1).await, [event_summary(Type::Granted, "quiet", grant.token)]);
}

#[tokio::test]
async fn watch_limit_is_enforced_and_slots_are_reused() {
    let options = FrontendOptions { watches_max: 2, ..FrontendOptions::default() };
    let server = Server::start_with(options).await;
    let first = Watch::open(&server, watch_all_request()).await;
    let _second = Watch::open(&server, watch_lock_request("a")).await;
    let rejected = Watch::try_open(&server, watch_all_request()).await.map(drop);
    assert_eq!(code_and_reason(rejected), (Code::ResourceExhausted, "LIMIT_REACHED".into()));
    drop(first);
    let again = async {
        while Watch::try_open(&server, watch_all_request()).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    with_timeout(again).await;
}

#[tokio::test]
async fn shutdown_ends_watches() {
    let mut server = Server::start().await;
    let mut watch = Watch::open(&server, watch_all_request()).await;
    server.stop_frontend().await;
    let status = watch.try_next().await.unwrap_err();
    assert!(status.get_details_retry_info().is_some(), "{status:?}");
    assert_eq!(code_and_reason::<()>(Err(status)), (Code::Unavailable, "STOPPING".into()));
}

#[tokio::test]
async fn watch_resumes_after_crash() {
    // No checkpoint is written, so the events exist only in the log, like those just before a crash.
    let tuning = Tuning { checkpoint_interval: Duration::from_secs(3_600), ..Tuning::default() };
    let server = ServerConfig { tuning: tuning.clone(), ..ServerConfig::default() }.start().await;
    let mut watch = Watch::open(&server, watch_all_request()).await;
    let (first, _) = server.hold_lock("a").await;
    let seen = watch.next().await;
    let mut rest = Vec::new();
    for name in ["b", "c"] {
        server.hold_lock(name).await;
    }
    server.release("a", first.token).await;
    for _ in 0..3 {
        rest.push(watch.next().await);
    }
    let dir = server.crash_image();
    drop(server.shut_down().await);

    let server = ServerConfig { temp_dir: dir, tuning, ..ServerConfig::default() }.start().await;
    let mut resumed = Watch::open(&server, resume_after(seen.revision.unwrap(), watch_all_request())).await;
    for expected in rest {
        assert_eq!(resumed.next().await, expected, "the same events with the same revisions");
    }
    let (grant, _) = server.hold_lock("d").await;
    assert_eq!(resumed.read_events(1).await, [event_summary(Type::Granted, "d", grant.token)]);
}

/// In an idle cluster, a client that has the newest event has missed nothing, however often the node restarts.
#[tokio::test]
async fn up_to_date_watch_resumes_after_restarts() {
    let mut server = Server::start().await;
    let mut watch = Watch::open(&server, watch_all_request()).await;
    server.hold_lock("a").await;
    let newest = watch.next().await.revision.unwrap();
    for _ in 0..2 {
        // The node writes a checkpoint when it stops.
        let dir = server.shut_down().await;
        server = ServerConfig { temp_dir: dir, ..ServerConfig::default() }.start().await;
        Watch::open(&server, resume_after(newest, watch_all_request())).await;
    }
    let mut resumed = Watch::open(&server, resume_after(newest, watch_all_request())).await;
    let (grant, _) = server.hold_lock("b").await;
    assert_eq!(resumed.read_events(1).await, [event_summary(Type::Granted, "b", grant.token)]);
}

#[tokio::test]
async fn revision_before_checkpoint_is_out_of_range_after_restart() {
    let server = Server::start().await;
    let watch = Watch::open(&server, watch_all_request()).await;
    server.hold_lock("a").await;
    // The node writes a checkpoint when it stops.
    let dir = server.shut_down().await;
    let server = ServerConfig { temp_dir: dir, ..ServerConfig::default() }.start().await;
    let status =
        Watch::try_open(&server, resume_after(watch.start_revision, watch_all_request())).await.map(drop).unwrap_err();
    assert_eq!(code_and_reason::<()>(Err(status)), (Code::OutOfRange, "REVISION_GONE".into()));
    let applied = server.get_lock("a").await.revision;
    let mut reopened =
        Watch::open(&server, resume_after(v1::Revision { index: applied, ordinal: u32::MAX }, watch_all_request()))
            .await;
    let (grant, _) = server.hold_lock("b").await;
    assert_eq!(reopened.read_events(1).await, [event_summary(Type::Granted, "b", grant.token)]);
}

#[tokio::test]
async fn leaderless_node_rejects_new_watch() {
    let server = Server::start_without_quorum(FrontendOptions::default()).await;
    let mut request = tonic::Request::new(watch_all_request());
    request.set_timeout(Duration::from_secs(3));
    let status = with_timeout(server.lock_client().watch(request)).await.map(drop).unwrap_err();
    assert_eq!(code_and_reason::<()>(Err(status)), (Code::Unavailable, "NO_LEADER".into()));
}
