//! Tests of calls that older nodes do not support.

use std::time::Duration;

use leasehold_client::Error;
use leasehold_proto::v1::{self, answer::Answer};

use crate::support::FakeCluster;

#[tokio::test]
async fn grant_without_min_hold_echo_is_undone_and_fails() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let acquiring = tokio::spawn(client.lock("a").min_hold(Duration::from_secs(5)).acquire());
    let (request, call) = cluster.next_acquire().await;
    assert_eq!(request.min_hold_ms, 5_000);
    call.reply_granted(1, 30_000, false).await;
    let (cancel, call) = cluster.next_cancel().await;
    assert_eq!(cancel.request_id, request.request_id);
    call.reply_cancelled().await;
    let error = acquiring.await.unwrap().unwrap_err();
    assert!(!error.is_retryable() && error.to_string().contains("leasehold cluster raise-level"), "{error}");
}

#[tokio::test]
async fn listing_all_namespaces_fails_on_older_node() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let (listed, ()) = tokio::join!(client.list_awaited_page_in_all_namespaces("", ""), async {
        let page = v1::ListResponse { longest_wait_first: true, ..Default::default() };
        cluster.next_call().await.reply(Answer::List(page)).await;
    });
    assert!(matches!(&listed, Err(Error::Server { message }) if message.contains("upgrade")), "{listed:?}");
}
