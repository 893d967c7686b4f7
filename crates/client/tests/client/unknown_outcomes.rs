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
fn assert_outcome_unknown<T: std::fmt::Debug>(result: Result<T, Error>, reason: &str) {
    let Err(Error::FateUnknown { message }) = &result else { panic!("{result:?}") };
    assert!(message.contains(reason), "{message}");
    assert!(!message.contains("in words"), "a node's message applies to one attempt only: {message}");
}

#[tokio::test]
async fn rejected_release_retry_has_unknown_outcome() {
    for (code, reason) in REJECTIONS {
        let (mut cluster, client) = FakeCluster::start_with_client(2).await;
        let releasing = tokio::spawn(async move { client.release("a", Token(1)).await });
        cluster.next_release().await.1.break_stream().await;
        cluster.next_release().await.1.fail(code, reason).await;
        assert_outcome_unknown(releasing.await.unwrap(), reason);
    }
}

#[tokio::test]
async fn rejected_acquire_retry_has_unknown_outcome_and_is_cancelled() {
    for (code, reason) in REJECTIONS {
        let (mut cluster, client) = FakeCluster::start_with_client(2).await;
        let acquiring = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Try));
        cluster.next_acquire().await.1.fail(Code::DeadlineExceeded, "FATE_UNKNOWN").await;
        cluster.next_acquire().await.1.fail(code, reason).await;
        assert_outcome_unknown(acquiring.await.unwrap(), reason);
        cluster.next_cancel().await.1.reply_cancelled().await;
    }
}

#[tokio::test]
async fn waiter_that_loses_access_is_given_remedy() {
    for (reason, remedy) in [("TOKEN_NEEDED", "set LEASEHOLD_TOKEN_FILE"), ("TOKEN_UNKNOWN", "get a new one")] {
        let (mut cluster, client) = FakeCluster::start_with_client(2).await;
        let waiting = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Forever));
        cluster.next_acquire().await.1.break_stream().await;
        cluster.next_acquire().await.1.fail(Code::Unauthenticated, reason).await;
        assert_outcome_unknown(waiting.await.unwrap(), remedy);
    }
}

#[tokio::test]
async fn rejected_grant_confirmation_has_unknown_outcome() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Forever));
    cluster.next_acquire().await.1.reply_granted(7, 0, true).await;
    cluster.next_renew().await.1.fail(Code::Unauthenticated, "TOKEN_UNKNOWN").await;
    assert_outcome_unknown(waiting.await.unwrap(), "TOKEN_UNKNOWN");
}

#[tokio::test]
async fn rejected_cluster_change_retry_has_unknown_outcome() {
    let cluster = FakeCluster::start(2).await;
    assert!(matches!(remove_node(&cluster.options(), 3).await, Err(Error::Refused { .. })));
    cluster.cluster_status[0].lock().unwrap().leader = Some(1);
    assert_outcome_unknown(remove_node(&cluster.options(), 3).await, "FailedPrecondition");
}

#[tokio::test]
async fn retried_read_and_definitive_rejection_have_known_outcome() {
    let (mut cluster, client) = FakeCluster::start_with_client(2).await;
    let calls = tokio::spawn(async move { (client.get("a").await, client.release("a", Token(1)).await) });
    for (code, reason) in [(Code::Unauthenticated, "TOKEN_UNKNOWN"), (Code::FailedPrecondition, "WRONG_TOKEN")] {
        cluster.next_call().await.fail(Code::DeadlineExceeded, "FATE_UNKNOWN").await;
        cluster.next_call().await.fail(code, reason).await;
    }
    let results = calls.await.unwrap();
    assert!(matches!(results, (Err(Error::Refused { .. }), Err(Error::Refused { .. }))), "{results:?}");
}
