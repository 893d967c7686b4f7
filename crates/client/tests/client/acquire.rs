//! Tests of acquire requests, retries, waits and timeouts, as seen by the nodes.

use std::time::Duration;

use leasehold_client::{Acquisition, Client, ClientOptions, Error, LossReason, Wait};
use leasehold_proto::v1::operation::Operation;
use leasehold_proto::v1::{Busy, Ended, WaitEnded, acquire_response};
use tonic::Code;

use crate::support::{FakeCluster, ManualTime};

const SECOND: Duration = Duration::from_secs(1);

fn expect_acquired(acquisition: Result<Acquisition, Error>) -> leasehold_client::Acquired {
    match acquisition {
        Ok(Acquisition::Acquired(acquired)) => acquired,
        other => panic!("expected an acquired lock, got {other:?}"),
    }
}

#[tokio::test]
async fn try_lock_request_carries_owner_metadata_and_ttl() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let acquiring = tokio::spawn(client.lock("a").own_lease().ttl(5 * SECOND).metadata("m").acquire_raw(Wait::Try));
    let (request, call) = cluster.next_acquire().await;
    assert_eq!((request.namespace.as_str(), request.locks[0].name.as_str()), ("default", "a"));
    assert_eq!((request.owner.as_str(), request.metadata.as_str()), ("test", "m"));
    assert_eq!((request.ttl_ms, request.wait_ms, request.attempt), (5_000, None, 1));
    assert_eq!(request.lowest_unanswered, request.request_id.unwrap().counter);
    call.reply_granted(7, 5_000, false).await;
    let acquired = expect_acquired(acquiring.await.unwrap());
    assert_eq!((acquired.token.0, acquired.lease.as_str(), acquired.ttl), (7, "7", 5 * SECOND));
}

#[tokio::test]
async fn node_that_ignores_a_priority_is_noticed_before_the_wait_and_its_grant_is_undone() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let acquiring = tokio::spawn(client.lock("a").own_lease().priority(5).acquire_raw(Wait::Forever));
    let (request, call) = cluster.next_acquire().await;
    assert_eq!((request.priority, request.wait_ms), (5, None));
    call.reply_granted(7, 5_000, false).await;
    let error = acquiring.await.unwrap().unwrap_err();
    assert!(matches!(&error, Error::Refused { reason, .. } if reason == "LEVEL_TOO_LOW"), "{error:?}");
    assert_eq!(cluster.next_cancel().await.0.request_id, request.request_id);
}

#[tokio::test]
async fn broken_stream_resends_same_request_id_to_another_node() {
    let (mut cluster, client) = FakeCluster::start_with_client(2).await;
    let acquiring = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Try));
    let (first, call) = cluster.next_acquire().await;
    let first_node = call.node;
    call.break_stream().await;
    let (second, call) = cluster.next_acquire().await;
    assert_ne!(call.node, first_node);
    assert_eq!(second.request_id, first.request_id);
    assert_eq!(second.attempt, 2);
    call.reply_granted(7, 30_000, false).await;
    expect_acquired(acquiring.await.unwrap());
}

#[tokio::test]
async fn timed_out_try_lock_is_resent_to_another_node() {
    let (mut cluster, client) = FakeCluster::start_with_client(3).await;
    let acquiring = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Try));
    let (first, unanswered) = cluster.next_acquire().await;
    let (second, call) = cluster.next_acquire().await;
    assert_ne!(call.node, unanswered.node);
    assert_eq!((second.request_id, second.attempt), (first.request_id, 2));
    // The response to the first attempt is now ignored, because a later attempt is in flight.
    let busy = Busy { name: "a".to_owned(), ..Default::default() };
    unanswered.reply_acquire_result(acquire_response::Result::Busy(busy)).await;
    call.reply_granted(7, 30_000, false).await;
    expect_acquired(acquiring.await.unwrap());
}

#[tokio::test]
async fn no_leader_error_fails_over_to_another_node() {
    let (mut cluster, client) = FakeCluster::start_with_client(2).await;
    let acquiring = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Try));
    let (_, call) = cluster.next_acquire().await;
    let first_node = call.node;
    call.fail(Code::Unavailable, "NO_LEADER").await;
    let (second, call) = cluster.next_acquire().await;
    assert_ne!(call.node, first_node);
    assert_eq!(second.attempt, 2);
    call.reply_granted(7, 30_000, false).await;
    expect_acquired(acquiring.await.unwrap());
}

#[tokio::test]
async fn invalid_argument_is_returned_without_retry_or_cancel() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let acquiring = tokio::spawn(client.lock("").own_lease().acquire_raw(Wait::Try));
    cluster.next_acquire().await.1.fail(Code::InvalidArgument, "INVALID_FIELD").await;
    assert!(matches!(acquiring.await.unwrap(), Err(Error::InvalidArgument { .. })));
    // The request had no effect, so no cancellation is sent. The next operation is the new acquire.
    let again = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Try));
    cluster.next_acquire().await.1.reply_granted(7, 30_000, false).await;
    expect_acquired(again.await.unwrap());
}

#[tokio::test]
async fn wait_ended_by_node_is_resent_with_same_request_id() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::For(60 * SECOND)));
    let (first, call) = cluster.next_acquire().await;
    assert_eq!(first.wait_ms, Some(30_000));
    call.reply_acquire_result(acquire_response::Result::WaitEnded(WaitEnded { waiters: 1 })).await;
    let (second, call) = cluster.next_acquire().await;
    assert_eq!((second.request_id, second.attempt), (first.request_id, 2));
    call.reply_granted(7, 0, true).await;
    let (renewal, call) = cluster.next_renew().await;
    assert_eq!(renewal.leases[0].lease, "7");
    call.reply_renewed(30_000).await;
    assert_eq!(expect_acquired(waiting.await.unwrap()).ttl, 30 * SECOND);
}

#[tokio::test]
async fn expired_late_grant_is_retried_with_new_request_id() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Forever));
    let (first, call) = cluster.next_acquire().await;
    call.reply_granted(7, 0, true).await;
    cluster.next_renew().await.1.reply_lease_ended(LossReason::Expired).await;
    let (second, call) = cluster.next_acquire().await;
    let (old, new) = (first.request_id.unwrap(), second.request_id.unwrap());
    assert_eq!(new.client, old.client);
    assert!(new.counter > old.counter);
    assert_eq!((second.attempt, second.lowest_unanswered), (1, new.counter));
    call.reply_acquire_result(acquire_response::Result::Ended(Ended::default())).await;
    let (third, call) = cluster.next_acquire().await;
    assert!(third.request_id.unwrap().counter > new.counter);
    call.reply_granted(8, 0, true).await;
    cluster.next_renew().await.1.reply_renewed(30_000).await;
    assert_eq!(expect_acquired(waiting.await.unwrap()).token.0, 8);
}

#[tokio::test]
async fn time_in_queue_between_node_failures_is_not_an_outage() {
    for (reason, seconds) in [("STOPPING", 4), ("WAIT_ADRIFT", 7)] {
        let mut cluster = FakeCluster::start(2).await;
        let (clock, time) = ManualTime::with_clock();
        let client = Client::connect(ClientOptions { clock, ..cluster.options() }).await.unwrap();
        let waiting = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Forever));
        for _ in 0..4 {
            let (_, call) = cluster.next_acquire().await;
            time.advance(seconds * SECOND);
            call.fail(Code::Unavailable, reason).await;
        }
        cluster.next_acquire().await.1.reply_granted(7, 0, true).await;
        cluster.next_renew().await.1.reply_renewed(30_000).await;
        expect_acquired(waiting.await.unwrap());
    }
}

/// The wait lasts longer than the outage limit (`call_timeout`).
#[tokio::test]
async fn expired_grant_after_long_wait_is_retried() {
    let mut cluster = FakeCluster::start(1).await;
    let (clock, time) = ManualTime::with_clock();
    let client = Client::connect(ClientOptions { clock, ..cluster.options() }).await.unwrap();
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Forever));
    let (_, call) = cluster.next_acquire().await;
    time.advance(15 * SECOND);
    call.reply_granted(7, 0, true).await;
    cluster.next_renew().await.1.reply_lease_ended(LossReason::Expired).await;
    cluster.next_acquire().await.1.reply_granted(8, 0, true).await;
    cluster.next_renew().await.1.reply_renewed(30_000).await;
    assert_eq!(expect_acquired(waiting.await.unwrap()).token.0, 8);
}

#[tokio::test]
async fn lease_deadline_counts_from_first_send() {
    let mut cluster = FakeCluster::start(1).await;
    let (clock, time) = ManualTime::with_clock();
    let client = Client::connect(ClientOptions { clock: clock.clone(), ..cluster.options() }).await.unwrap();
    let start = clock.now();
    let acquiring = tokio::spawn(client.lock("a").own_lease().ttl(30 * SECOND).acquire_raw(Wait::Try));
    let (_, call) = cluster.next_acquire().await;
    time.advance(Duration::from_millis(400));
    call.reply_granted(7, 30_000, false).await;
    // The deadline is measured from the send time, minus the drift margin. A slow response does not extend it.
    assert_eq!(expect_acquired(acquiring.await.unwrap()).deadline.since(start), Duration::from_millis(29_940));
}

#[tokio::test]
async fn grant_after_wait_is_confirmed_by_renewal_regardless_of_ttl() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let waiting = tokio::spawn(client.lock("a").own_lease().ttl(30 * SECOND).acquire_raw(Wait::Forever));
    cluster.next_acquire().await.1.reply_granted(7, 30_000, true).await;
    cluster.next_renew().await.1.reply_renewed(20_000).await;
    assert_eq!(expect_acquired(waiting.await.unwrap()).ttl, 20 * SECOND);
}

#[tokio::test]
async fn free_lock_with_long_ttl_takes_one_request() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let acquiring = tokio::spawn(client.lock("a").own_lease().ttl(3_600 * SECOND).acquire_raw(Wait::Forever));
    let (request, call) = cluster.next_acquire().await;
    assert_eq!((request.ttl_ms, request.wait_ms), (3_600_000, None));
    call.reply_granted(7, 3_600_000, false).await;
    assert_eq!(expect_acquired(acquiring.await.unwrap()).ttl, 3_600 * SECOND);
}

#[tokio::test]
async fn long_ttl_is_requested_only_after_the_wait() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let acquiring = tokio::spawn(client.lock("a").own_lease().ttl(45 * SECOND).acquire_raw(Wait::Forever));
    let (try_lock, call) = cluster.next_acquire().await;
    call.reply_acquire_result(acquire_response::Result::Busy(Busy::default())).await;
    let (wait, call) = cluster.next_acquire().await;
    assert_eq!((wait.ttl_ms, wait.wait_ms), (30_000, Some(30_000)));
    assert_ne!(wait.request_id, try_lock.request_id);
    // The lock became free in between, so the node requires no confirmation, and more than half of the TTL is left.
    call.reply_granted(7, 30_000, false).await;
    let (renewal, call) = cluster.next_renew().await;
    assert_eq!(renewal.leases[0].ttl_ms, 45_000);
    call.reply_renewed(45_000).await;
    assert_eq!(expect_acquired(acquiring.await.unwrap()).ttl, 45 * SECOND);
}

#[tokio::test]
async fn nearly_expired_grant_is_renewed_before_it_is_returned() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let acquiring = tokio::spawn(client.lock("a").own_lease().ttl(2 * SECOND).acquire_raw(Wait::Try));
    // Simulate the response to a retry, with little of the two-second TTL left.
    cluster.next_acquire().await.1.reply_granted(7, 100, false).await;
    cluster.next_renew().await.1.reply_renewed(2_000).await;
    assert_eq!(expect_acquired(acquiring.await.unwrap()).ttl, 2 * SECOND);
}

#[tokio::test]
async fn dropped_wait_retries_cancel_until_acknowledged() {
    let (mut cluster, client) = FakeCluster::start_with_client(2).await;
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire());
    let (request, _queued) = cluster.next_acquire().await;
    waiting.abort();
    let (first, call) = cluster.next_cancel().await;
    assert_eq!((first.request_id, first.attempt), (request.request_id, request.attempt));
    let mut other = tokio::spawn(client.lock("b").own_lease().acquire_raw(Wait::Try));
    call.break_stream().await;
    // The cancellation and the new acquire are both resent, because their stream broke. `lowest_unanswered` stays at
    // the request that is still being cancelled.
    let mut cancels = Vec::new();
    let result = loop {
        let call = tokio::select! {
            result = &mut other => break result.unwrap(),
            call = cluster.next_skipping_renewals() => call,
        };
        match &call.operation {
            Operation::Cancel(_) => cancels.push(call),
            Operation::Acquire(acquire) => {
                assert_eq!(acquire.lowest_unanswered, request.request_id.unwrap().counter);
                call.reply_granted(9, 30_000, false).await;
            }
            unexpected => panic!("{unexpected:?}"),
        }
    };
    expect_acquired(result);
    if cancels.is_empty() {
        cancels.push(cluster.next_cancel().await.1);
    }
    for call in cancels {
        assert!(matches!(&call.operation, Operation::Cancel(second) if *second == first));
        call.reply_cancelled().await;
    }
    assert!(client.settle(10 * SECOND).await);
    let third = tokio::spawn(client.lock("c").own_lease().acquire_raw(Wait::Try));
    let (request, call) = cluster.next_acquire().await;
    assert_eq!(request.lowest_unanswered, request.request_id.unwrap().counter);
    call.reply_granted(10, 30_000, false).await;
    expect_acquired(third.await.unwrap());
}

#[tokio::test]
async fn timed_out_wait_is_cancelled_before_returning() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire_timeout(Duration::from_millis(200)));
    let (request, _queued) = cluster.next_acquire().await;
    assert!(request.wait_ms.unwrap() <= 200);
    cluster.next_cancel_after_timeout(&request).await.reply_cancelled().await;
    assert!(waiting.await.unwrap().unwrap().is_none());
}

#[tokio::test]
async fn short_wait_survives_a_slow_failover_before_its_first_result() {
    let mut cluster = FakeCluster::start(1).await;
    let (clock, time) = ManualTime::with_clock();
    let client = Client::connect(ClientOptions { clock, ..cluster.options() }).await.unwrap();
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire_timeout(Duration::from_millis(1)));
    let (_, call) = cluster.next_acquire().await;
    time.advance(SECOND / 2);
    call.fail(Code::Unavailable, "NO_LEADER").await;
    let (request, call) = cluster.next_acquire().await;
    assert_eq!(request.wait_ms, Some(1));
    call.reply_granted(7, 30_000, false).await;
    assert!(waiting.await.unwrap().unwrap().is_some());
}

#[tokio::test]
async fn timed_out_wait_with_unconfirmed_cancel_has_unknown_outcome() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire_timeout(Duration::from_millis(200)));
    let _queued = cluster.next_acquire().await;
    cluster.mute_node(0);
    assert!(waiting.await.unwrap().is_err_and(|error| error.is_outcome_unknown()));
}

#[tokio::test]
async fn wait_fails_over_from_unresponsive_node() {
    let (mut cluster, client) = FakeCluster::start_with_client(2).await;
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Forever));
    let (first, call) = cluster.next_acquire().await;
    cluster.mute_node(call.node);
    let (second, retry_call) = cluster.next_acquire().await;
    assert_ne!(retry_call.node, call.node);
    assert_eq!((second.request_id, second.attempt), (first.request_id, 2));
    retry_call.reply_granted(7, 0, true).await;
    cluster.next_renew().await.1.reply_renewed(30_000).await;
    expect_acquired(waiting.await.unwrap());
}

#[tokio::test]
async fn acquire_without_response_has_unknown_outcome_and_is_cancelled() {
    let mut cluster = FakeCluster::start(1).await;
    let mut options = cluster.options();
    options.call_timeout = Duration::from_millis(300);
    let client = Client::connect(options).await.unwrap();
    let acquiring = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Try));
    let (request, _unanswered) = cluster.next_acquire().await;
    assert!(matches!(acquiring.await.unwrap(), Err(Error::FateUnknown { .. })));
    cluster.next_cancel_after_timeout(&request).await.reply_cancelled().await;
    assert!(client.settle(10 * SECOND).await);
}

#[tokio::test]
async fn no_leader_on_all_nodes_returns_unavailable() {
    let mut cluster = FakeCluster::start(2).await;
    let mut options = cluster.options();
    options.call_timeout = Duration::from_millis(300);
    let client = Client::connect(options).await.unwrap();
    let mut acquiring = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Try));
    let result = loop {
        tokio::select! {
            result = &mut acquiring => break result.unwrap(),
            (_, asked) = cluster.next_acquire() => asked.fail(Code::Unavailable, "NO_LEADER").await,
        }
    };
    assert!(matches!(result, Err(Error::Unavailable { .. })), "{result:?}");
}

#[tokio::test]
async fn connect_to_unreachable_endpoint_fails_and_names_address() {
    let mut options = leasehold_client::ClientOptions::new(["127.0.0.1:1"]);
    options.call_timeout = Duration::from_millis(300);
    match Client::connect(options).await {
        Err(Error::Unavailable { message }) => assert!(message.contains("127.0.0.1:1"), "{message}"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn retry_has_longer_timeout_after_node_timed_out() {
    let mut cluster = FakeCluster::start(1).await;
    let (clock, time) = ManualTime::with_clock();
    let client = Client::connect(ClientOptions { clock, ..cluster.options() }).await.unwrap();
    let _calls = tokio::spawn(async move {
        let _rejected = client.lock("a").own_lease().acquire_raw(Wait::Try).await;
        client.get("a").await
    });
    for _ in ["acquire", "get"] {
        let first = cluster.next_call().await;
        let timeout_ms = first.timeout_ms;
        time.advance(Duration::from_millis(900));
        first.fail(Code::Unavailable, "NO_LEADER").await;
        let second = cluster.next_call().await;
        assert!(second.timeout_ms > timeout_ms, "{second:?}");
        second.fail(Code::InvalidArgument, "INVALID_FIELD").await;
    }
}

#[tokio::test]
async fn request_to_slow_down_is_not_a_node_failure() {
    let (mut cluster, client) = FakeCluster::start_with_client(2).await;
    let waiting = tokio::spawn(client.lock("a").own_lease().acquire_raw(Wait::Forever));
    let mut call = cluster.next_acquire().await.1;
    let node = call.node;
    for reason in ["RATE_LIMITED", "BUSY"] {
        call.fail(Code::Unavailable, reason).await;
        call = cluster.next_acquire().await.1;
        assert_eq!(call.node, node);
    }
    call.reply_granted(7, 30_000, false).await;
    waiting.await.unwrap().unwrap();
}
