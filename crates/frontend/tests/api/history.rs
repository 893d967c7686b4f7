//! The history of a lock.

use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_proto::v1::{self, LossReason, Mode};

use crate::server::{Server, acquire_request, expect_granted, invalid_field, session_acquire_request, spawn_waiter};

fn history_request(limit: u32) -> v1::HistoryRequest {
    v1::HistoryRequest { name: "job".into(), limit, ..Default::default() }
}

async fn get_history(server: &Server, limit: u32) -> v1::HistoryResponse {
    server.lock_client().history(history_request(limit)).await.unwrap().into_inner()
}

fn acquire_with_owner(owner: &str, wait_ms: Option<u64>) -> v1::AcquireRequest {
    v1::AcquireRequest { owner: owner.into(), ..acquire_request("job", wait_ms) }
}

pub(crate) async fn track_all_locks(server: &Server) {
    let kind = Some(v1::setting::Kind::Tracked(v1::TrackedPattern { pattern: "*".into(), ..Default::default() }));
    let change = Some(v1::change_setting_request::Change::Set(v1::Setting { kind }));
    ClusterServiceClient::new(server.channel()).change_setting(v1::ChangeSettingRequest { change }).await.unwrap();
}

#[tokio::test]
async fn holders_and_failed_waits_are_listed_newest_first() {
    let server = Server::start().await;
    server.hold_lock("another lock").await;
    server.acquire_now(v1::AcquireRequest { namespace: "another".into(), ..acquire_with_owner("eve", None) }).await;
    let alice = server.acquire_now(acquire_with_owner("alice", None)).await.token;
    server.lock_client().acquire(acquire_with_owner("impatient", Some(1))).await.unwrap();
    let waiting = spawn_waiter(&server, acquire_with_owner("bob", Some(30_000))).await;
    let force =
        v1::ForceReleaseRequest { name: "job".into(), token: alice, reason: "stuck".into(), ..Default::default() };
    server.lock_client().force_release(force).await.unwrap();
    let bob = expect_granted(waiting.await.unwrap().unwrap()).grants[0].token;
    server.release("job", bob).await;
    let carol = server.acquire_now(acquire_with_owner("carol", None)).await.token;

    let all = get_history(&server, 0).await;
    let actual: Vec<_> =
        all.entries.iter().map(|entry| (&*entry.owner, entry.token, entry.reason(), &*entry.note)).collect();
    let expected = [
        ("carol", carol, LossReason::Unspecified, ""),
        ("bob", bob, LossReason::Released, ""),
        ("alice", alice, LossReason::Forced, "stuck"),
        ("impatient", 0, LossReason::Expired, ""),
    ];
    assert_eq!((actual.as_slice(), all.truncated), (&expected[..], false));
    let [carol, bob, alice, impatient] = all.entries.as_slice() else { unreachable!() };
    assert_eq!((carol.ended_unix_ms, carol.waited_ms, impatient.acquired_unix_ms), (None, Some(0), None));
    assert!(impatient.waited_ms > Some(0) && alice.held_ms >= impatient.waited_ms, "{all:?}");
    assert_eq!(bob.acquired_unix_ms, alice.ended_unix_ms, "release and grant share an entry");
    assert!(Some(all.since_unix_ms) <= alice.acquired_unix_ms, "{all:?}");

    let newest = get_history(&server, 3).await;
    assert_eq!((newest.entries.len(), &*newest.entries[2].owner, newest.truncated), (3, "alice", true));
    assert!(!get_history(&server, 4).await.truncated);
    assert_eq!(invalid_field(server.lock_client().history(history_request(1_001)).await), "limit");
}

#[tokio::test]
async fn conversion_ends_one_grant_and_starts_another() {
    let server = Server::start().await;
    server.open_session(1).await;
    let replaces = server.acquire_now(session_acquire_request(1, "job", Mode::Shared, None)).await.token;
    server.acquire_now(v1::AcquireRequest { replaces, ttl_ms: 0, ..acquire_with_owner("", None) }).await;
    let actual: Vec<_> =
        get_history(&server, 0).await.entries.iter().map(|entry| (entry.mode(), entry.reason())).collect();
    assert_eq!(actual, [(Mode::Exclusive, LossReason::Unspecified), (Mode::Shared, LossReason::Converted)]);
}

#[tokio::test]
async fn grant_older_than_event_buffer_is_still_listed() {
    let server = Server::start_with(FrontendOptions { watch_events_max: 2, ..FrontendOptions::default() }).await;
    let forgotten = server.acquire_now(acquire_with_owner("forgotten", None)).await.token;
    server.release("job", forgotten).await;
    let token = server.acquire_now(acquire_with_owner("alice", None)).await.token;
    server.hold_lock("one").await;
    server.hold_lock("two").await;

    let held = get_history(&server, 0).await.entries;
    assert!(matches!(&held[..], [it] if it.token == token && it.acquired_unix_ms.is_some()), "{held:?}");
    server.release("job", token).await;
    let ended = get_history(&server, 0).await.entries;
    let [alice] = ended.as_slice() else { panic!("{ended:?}") };
    assert_eq!((alice.reason(), alice.acquired_unix_ms, alice.waited_ms), (LossReason::Released, None, None));
}

#[tokio::test]
async fn tracked_history_survives_overflow_of_event_buffer() {
    let server = Server::start_with(FrontendOptions { watch_events_max: 2, ..FrontendOptions::default() }).await;
    track_all_locks(&server).await;
    let token = server.acquire_now(acquire_with_owner("alice", None)).await.token;
    server.release("job", token).await;
    let before = get_history(&server, 0).await;
    assert!(before.tracked && before.entries.len() == 1, "{before:?}");
    for name in ["one", "two", "three"] {
        server.hold_lock(name).await;
    }
    assert_eq!(get_history(&server, 0).await.entries, before.entries);
}
