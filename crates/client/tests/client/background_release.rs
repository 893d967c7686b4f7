//! The ordering and flush guarantees of `release_in_background`.

use std::time::Duration;

use leasehold_client::{Client, ClientOptions, Error, LossReason};

use crate::support::FakeCluster;

#[tokio::test]
async fn acquire_of_the_same_lock_waits_for_the_release_across_reconnects() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    cluster.acquire_guard(&client, "a", 7).await.release_in_background();
    let same = tokio::spawn(client.locks(["z", "a"]).try_acquire());
    cluster.next_release().await.1.break_stream().await;
    let (release, unconfirmed) = cluster.next_release().await;
    assert_eq!(release.token, 7);

    let other = tokio::spawn(client.lock("b").try_acquire());
    let (request, call) = cluster.next_acquire().await;
    assert_eq!(request.locks[0].name, "b", "only other locks may be requested now");
    call.reply_granted(8, 30_000, false).await;
    let _other = other.await.unwrap().unwrap();

    unconfirmed.reply_released(true, LossReason::Unspecified).await;
    let (request, call) = cluster.next_acquire().await;
    assert_eq!((request.locks.len(), request.attempt), (2, 1));
    call.reply_granted(9, 30_000, false).await;
    assert!(same.await.unwrap().unwrap().acquired().is_some());
}

#[tokio::test]
async fn acquire_fails_if_the_release_stays_unconfirmed() {
    let mut cluster = FakeCluster::start(1).await;
    let options = ClientOptions { call_timeout: Duration::from_secs(2), ..cluster.options() };
    let client = Client::connect(options).await.unwrap();
    cluster.acquire_guard(&client, "a", 7).await.release_in_background();
    match client.lock("a").acquire().await {
        Err(Error::Unavailable { message }) => assert!(message.contains("background release of a"), "{message}"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn shutdown_flushes_the_release() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let acquiring = tokio::spawn(client.lock("a").own_lease().acquire());
    cluster.next_acquire().await.1.reply_granted(7, 30_000, false).await;
    acquiring.await.unwrap().unwrap().release_in_background();
    let shutdown = tokio::spawn(async move { client.shutdown(Duration::from_secs(20)).await });
    cluster.next_release().await.1.break_stream().await;
    cluster.next_release().await.1.reply_released(true, LossReason::Unspecified).await;
    assert!(shutdown.await.unwrap());
}
