//! After an attempt with an unknown outcome, no error claims that the request had no effect.

use leasehold_client::{Error, Token, Wait, remove_node};
use tonic::Code;

use crate::support::FakeCluster;

const REJECTIONS: [(Code, &str); 3] = [
    (Code::Unauthenticated, "TOKEN_UNKNOWN"),
    (Code::ResourceExhausted, "LIMIT_REACHED"),
    (Code::InvalidArgument, "INVALID_FIELD"),
];

#[track_caller]
fn assert_unknown<T: std::fmt::Debug>(result: Result<T, Error>, reason: &str) {
    let Err(Error::FateUnknown { message }) = &result else { panic!("{result:?}") };
    assert!(message.contains(reason), "{message}");
    assert!(!message.contains("in words"), "a node's message is true only of its own attempt: {message}");
}

#[tokio::test]
async fn rejected_retry_of_a_release_is_an_unknown_outcome() {
    for (code, reason) in REJECTIONS {
        let (mut cluster, client) = FakeCluster::connected(2).await;
        let releasing = tokio::spawn(async move { client.release("a", Token(1)).await });
        cluster.next_release().await.1.break_stream().await;
        cluster.next_release().await.1.fail(code, reason).await;
        assert_unknown(releasing.await.unwrap(), reason);
    }
}

#[tokio::test]
async fn rejected_retry_of_an_acquire_is_an_unknown_outcome_and_is_cancelled() {
    for (code, reason) in REJECTIONS {
        let (mut cluster, client) = FakeCluster::connected(2).await;
        let trying = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Try));
        cluster.next_acquire().await.1.fail(Code::DeadlineExceeded, "FATE_UNKNOWN").await;
        cluster.next_acquire().await.1.fail(code, reason).await;
        assert_unknown(trying.await.unwrap(), reason);
        cluster.next_cancel().await.1.cancelled().await;
    }
}

#[tokio::test]
async fn rejected_confirmation_of_a_grant_is_an_unknown_outcome() {
    let (mut cluster, client) = FakeCluster::connected(1).await;
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Forever));
    cluster.next_acquire().await.1.granted(7, 0, true).await;
    cluster.next_renew().await.1.fail(Code::Unauthenticated, "TOKEN_UNKNOWN").await;
    assert_unknown(waiting.await.unwrap(), "TOKEN_UNKNOWN");
}

#[tokio::test]
async fn rejected_retry_of_a_cluster_change_is_an_unknown_outcome() {
    let cluster = FakeCluster::start(2).await;
    assert!(matches!(remove_node(&cluster.options(), 3).await, Err(Error::Refused { .. })));
    cluster.says[0].lock().unwrap().leader = Some(1);
    assert_unknown(remove_node(&cluster.options(), 3).await, "FailedPrecondition");
}

#[tokio::test]
async fn rejection_stands_for_a_read_and_if_it_covers_earlier_attempts() {
    let (mut cluster, client) = FakeCluster::connected(2).await;
    let calls = tokio::spawn(async move { (client.get("a").await, client.release("a", Token(1)).await) });
    for (code, reason) in [(Code::Unauthenticated, "TOKEN_UNKNOWN"), (Code::FailedPrecondition, "WRONG_TOKEN")] {
        cluster.next().await.fail(Code::DeadlineExceeded, "FATE_UNKNOWN").await;
        cluster.next().await.fail(code, reason).await;
    }
    let results = calls.await.unwrap();
    assert!(matches!(results, (Err(Error::Refused { .. }), Err(Error::Refused { .. }))), "{results:?}");
}
