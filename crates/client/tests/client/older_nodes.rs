//! Tests of calls that older nodes do not support.

use leasehold_client::Error;
use leasehold_proto::v1::{self, answer::Answer};

use crate::support::FakeCluster;

#[tokio::test]
async fn listing_all_namespaces_fails_on_older_node() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let (listed, ()) = tokio::join!(client.list_awaited_page_in_all_namespaces("", ""), async {
        let page = v1::ListResponse { longest_wait_first: true, ..Default::default() };
        cluster.next_call().await.reply(Answer::List(page)).await;
    });
    assert!(matches!(&listed, Err(Error::Server { message }) if message.contains("upgrade")), "{listed:?}");
}
