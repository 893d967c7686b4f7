//! Tests of how a guard detects the loss of an individual lock while its session or lease is alive.

use std::time::Duration;

use leasehold_client::{Client, ClientOptions, EventType, Loss, LossReason};
use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;
use tonic::Code;

use crate::support::FakeCluster;

const SECOND: Duration = Duration::from_secs(1);

fn force_released_event(token: u64, note: &str) -> v1::WatchEvent {
    v1::WatchEvent {
        r#type: EventType::ForceReleased.into(),
        token,
        note: note.to_owned(),
        reason: LossReason::Forced.into(),
        ..v1::WatchEvent::default()
    }
}

#[tokio::test]
async fn force_release_reports_note_and_session_stays_alive() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let a = cluster.acquire_guard(&client, "a", 1).await;
    let b = cluster.acquire_guard(&client, "b", 2).await;
    let watch = cluster.next_watch().await;
    watch.send_event(20, force_released_event(1, "the host is gone")).await;
    let expected = Loss::Ended { reason: Some(LossReason::Forced), note: "the host is gone".to_owned() };
    assert_eq!(a.lost().await, expected);
    assert!(b.is_held());
    assert!(client.default_session().await.unwrap().is_alive());
}

#[tokio::test]
async fn force_release_event_before_grant_response_is_reported() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let acquiring = tokio::spawn(client.lock("a").acquire());
    let (_, call) = cluster.next_acquire().await;
    // The event overtakes the grant, because responses on a stream can arrive in any order.
    let watch = cluster.next_watch().await;
    watch.send_event(20, force_released_event(1, "note")).await;
    call.reply_granted(1, 30_000, false).await;
    let a = acquiring.await.unwrap().unwrap();
    assert!(matches!(a.lost().await, Loss::Ended { reason: Some(LossReason::Forced), .. }));
}

#[tokio::test]
async fn session_watch_resumes_from_last_revision_on_another_node() {
    let (mut cluster, client) = FakeCluster::start_with_client(2).await;
    let a = cluster.acquire_guard(&client, "a", 1).await;
    let b = cluster.acquire_guard(&client, "b", 2).await;
    let watch = cluster.next_watch().await;
    watch.send_event(20, force_released_event(1, "first")).await;
    a.lost().await;
    watch.break_stream().await;
    let resumed = cluster.next_watch().await;
    assert_ne!(resumed.node, watch.node);
    assert_eq!(resumed.request.after, Some(v1::Revision { index: 20, ordinal: 0 }));
    resumed.send_start(20).await;
    resumed.send_event(30, force_released_event(2, "second")).await;
    assert!(matches!(b.lost().await, Loss::Ended { note, .. } if note == "second"));
}

#[tokio::test]
async fn loss_during_watch_gap_is_detected_by_reading_session() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let a = cluster.acquire_guard(&client, "a", 1).await;
    let b = cluster.acquire_guard(&client, "b", 2).await;
    let watch = cluster.next_watch().await;
    cluster.end_grant(1);
    watch.fail(Code::OutOfRange, "REVISION_GONE").await;
    let again = cluster.next_watch().await;
    assert_eq!(again.request.after, None);
    assert!(matches!(a.lost().await, Loss::Ended { .. }));
    assert!(b.is_held());
}

/// The read is needed because renewals do not report that another client released a lock with its fencing token.
#[tokio::test]
async fn rejected_session_watch_falls_back_to_reading_session() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let _a = cluster.acquire_guard(&client, "a", 1).await;
    let watch = cluster.next_watch().await;
    cluster.disable_auto_replies();
    watch.fail(Code::InvalidArgument, "REFUSED").await;
    let call = cluster.next_skipping_renewals().await;
    assert!(matches!(call.operation, Operation::GetSession(_)), "{call:?}");
}

#[tokio::test]
async fn force_release_count_in_renewal_triggers_session_read() {
    let mut cluster = FakeCluster::start(1).await;
    let options = ClientOptions { session_ttl: 2 * SECOND, ..cluster.options() };
    let client = Client::connect(options).await.unwrap();
    let a = cluster.acquire_guard(&client, "a", 1).await;
    let b = cluster.acquire_guard(&client, "b", 2).await;
    // End the grant without sending a watch event.
    cluster.end_grant(2);
    let (renewal, call) = cluster.next_renew().await;
    let lease = renewal.leases[0].lease.clone();
    let renewed = v1::RenewedLease { lease, alive: true, ttl_ms: 2_000, forced: 1, ..Default::default() };
    call.reply(Answer::Renew(v1::RenewResponse { leases: vec![renewed] })).await;
    assert!(matches!(b.lost().await, Loss::Ended { .. }));
    assert!(a.is_held());
}

#[tokio::test]
async fn force_release_count_in_renewal_triggers_check_of_lock_set() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let acquiring = tokio::spawn(client.locks(["a", "b"]).own_lease().ttl(2 * SECOND).acquire());
    let (_, call) = cluster.next_acquire().await;
    call.reply_granted(1, 2_000, false).await;
    let both = acquiring.await.unwrap().unwrap();
    cluster.end_grant(2);
    let (renewal, call) = cluster.next_renew().await;
    let lease = renewal.leases[0].lease.clone();
    let renewed = v1::RenewedLease { lease, alive: true, ttl_ms: 2_000, forced: 1, ..Default::default() };
    call.reply(Answer::Renew(v1::RenewResponse { leases: vec![renewed] })).await;
    both.lost().await;
    let lost: Vec<String> = both.lost_locks().into_iter().map(|(name, _)| name).collect();
    assert_eq!(lost, ["b"]);
}
