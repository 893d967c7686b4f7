//! Tests sessions on real clusters: surviving leader failures, expiring during partitions, and grant order with many
//! waiters.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_client::{Client, ClientOptions, EventType, Guard, Loss, WatchItem, WatchTarget};
use leasehold_proto::v1;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_system_tests::{acquire_cluster_permit, test_seed};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, Proxy, StatusClient, eventually};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::Endpoint;

/// Number of clients that the waiters are spread across.
const WAITING_CLIENTS: usize = 20;
/// Long enough to pass the lock through ten thousand waiters on a small, busy machine.
const ALL_GRANTS_TIMEOUT: Duration = Duration::from_secs(300);

async fn connect_with_session_ttl(endpoints: Vec<String>, ttl: Duration) -> Result<Client> {
    let mut options = ClientOptions::new(endpoints);
    options.session_ttl = ttl;
    Ok(Client::connect(options).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_and_its_locks_survive_leader_kills() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    test_seed("session_and_its_locks_survive_leader_kills");
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let client = connect_with_session_ttl(cluster.endpoints(), Duration::from_secs(5)).await?;
    let exclusive = client.lock("exclusive").acquire().await?;
    let shared = client.lock("shared").shared().acquire().await?;
    let permits = client.lock("pool").permits(2, 3).acquire().await?;
    let several = client.locks(["one", "two"]).acquire().await?;
    let session = exclusive.session().context("no default session")?;
    for _ in 0..3 {
        let leader = cluster.wait_for_leader().await?;
        cluster.node_mut(leader).kill()?;
        cluster.wait_for_leader().await?;
        // The new leader must report the session as alive.
        let reported = client.get_session(session).await?.session.context("session not found")?;
        ensure!(reported.grants.len() == 5, "unexpected grants: {:?}", reported.grants);
        ensure!(exclusive.is_held() && shared.is_held() && permits.is_held() && several.is_held(), "a guard was lost");
        let holder = client.get("exclusive").await?.holders;
        ensure!(holder.len() == 1 && holder[0].token == exclusive.token().0, "{holder:?}");
        cluster.node_mut(leader).start()?;
        cluster.wait_until_all_applied().await?;
    }
    // Wait for longer than the TTL to confirm that renewals reach the current leader.
    let start = Moment::now();
    eventually(CLUSTER_TIMEOUT, "longer than the ttl", || async {
        (start.elapsed() > Duration::from_secs(6)).then_some(())
    })
    .await?;
    ensure!(exclusive.is_held(), "lost: {:?}", exclusive.loss());
    let released = exclusive.release().await?;
    ensure!(released.released, "the lock was lost before its release");
    drop((shared, permits, several));
    ensure!(client.shutdown(CLUSTER_TIMEOUT).await, "shutdown timed out");
    let other = connect_with_session_ttl(cluster.endpoints(), Duration::from_secs(5)).await?;
    for name in ["shared", "pool", "one", "two"] {
        ensure!(other.get(name).await?.holders.is_empty(), "{name} is still held after its session was closed");
    }
    Ok(())
}

/// An acquire without a request id cannot be retried. If its wait outlived the node, the lock would be granted to a
/// session whose client never learns of the grant and never releases it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wait_without_request_id_is_canceled_when_its_node_dies() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    test_seed("wait_without_request_id_is_canceled_when_its_node_dies");
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let client = connect_with_session_ttl(cluster.endpoints(), Duration::from_secs(30)).await?;
    let _held = client.lock("wanted").acquire().await?;
    let session = client.session().open().await?;
    for via_leader in [false, true] {
        let leader = cluster.wait_for_leader().await?;
        let other = cluster.ids().into_iter().find(|id| *id != leader).context("no follower")?;
        let node = if via_leader { leader } else { other };
        let address = format!("http://{}", cluster.node(node).client_address());
        let mut lock_service = LockServiceClient::new(Endpoint::from_shared(address)?.connect().await?);
        let locks = vec![v1::LockRequest { name: "wanted".to_owned(), ..Default::default() }];
        let request = v1::AcquireRequest {
            locks,
            session: session.id().to_string(),
            wait_ms: Some(30_000),
            ..Default::default()
        };
        let call = tokio::spawn(async move { lock_service.acquire(request).await });
        let waiters = || async { client.get("wanted").await.ok().map(|lock| lock.waiters) };
        eventually(CLUSTER_TIMEOUT, "the wait", || async { waiters().await.filter(|waiters| waiters.len() == 1) })
            .await?;
        cluster.node_mut(node).kill()?;
        ensure!(call.await?.is_err(), "the call should fail");
        let min_left_ms = AtomicU64::new(u64::MAX);
        eventually(CLUSTER_TIMEOUT, "the end of the wait", || async {
            let waiters = waiters().await?;
            let left = waiters.first().map(|waiter| waiter.left_ms);
            left.into_iter().for_each(|left| min_left_ms.store(left, Ordering::Relaxed));
            left.is_none().then_some(())
        })
        .await?;
        let left = min_left_ms.into_inner();
        ensure!(left > 10_000, "the wait ran down to {left} ms before it ended");
        cluster.node_mut(node).start()?;
        cluster.wait_until_all_applied().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitioned_client_detects_loss_before_locks_are_regranted() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    test_seed("partitioned_client_detects_loss_before_locks_are_regranted");
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let mut proxies = Vec::new();
    for endpoint in cluster.endpoints() {
        proxies.push(Proxy::start(endpoint).await?);
    }
    let ttl = Duration::from_millis(1_500);
    // Disable discovery so that the client cannot bypass the proxies.
    let mut options = ClientOptions::new(proxies.iter().map(Proxy::address)).without_discovery();
    options.session_ttl = ttl;
    let partitioned = Client::connect(options).await?;
    let other = connect_with_session_ttl(cluster.endpoints(), ttl).await?;
    for round in 0..3 {
        let first = partitioned.lock("first").acquire().await?;
        let second = partitioned.lock("second").shared().acquire().await?;
        let next = tokio::spawn({
            let other = other.clone();
            async move {
                let guard = other.locks(["first", "second"]).acquire().await?;
                anyhow::Ok((Moment::now(), guard))
            }
        });
        eventually(CLUSTER_TIMEOUT, "the other waits", || async {
            (other.get("first").await.ok()?.waiter_count == 1).then_some(())
        })
        .await?;
        for proxy in &proxies {
            proxy.cut();
        }
        let loss = timeout(CLUSTER_TIMEOUT, first.lost()).await.context("first loss not reported")?;
        timeout(CLUSTER_TIMEOUT, second.lost()).await.context("second loss not reported")?;
        let lost_at = Moment::now();
        let (granted, guard) = timeout(CLUSTER_TIMEOUT, next).await.context("the waiter was never granted")???;
        ensure!(matches!(loss, Loss::Expired), "round {round}: expected Expired, got {loss:?}");
        ensure!(lost_at <= granted, "round {round}: loss reported at {lost_at}, after the next grant at {granted}");
        ensure!(!first.is_held() && !second.is_held(), "a loss is final");
        guard.release().await?;
        for proxy in &proxies {
            proxy.heal();
        }
        // The client replaces a lost session with a new one.
        let again =
            timeout(CLUSTER_TIMEOUT, partitioned.lock("first").acquire()).await.context("reacquire timed out")??;
        ensure!(again.token() > first.token(), "tokens must increase");
        ensure!(again.session() != first.session(), "a lost session was reused");
        again.release().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_thousand_waiters_are_granted_in_fifo_order() -> Result<()> {
    check_fifo_grants(2_000).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes: tests/run evidence waiters"]
async fn ten_thousand_waiters_are_granted_in_fifo_order() -> Result<()> {
    check_fifo_grants(10_000).await
}

async fn check_fifo_grants(count: usize) -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let ttl = Duration::from_secs(60);
    let watcher = connect_with_session_ttl(cluster.endpoints(), ttl).await?;
    let first = watcher.lock("busy").acquire().await?;
    let mut watch = watcher.watch(WatchTarget::Lock("busy".into()));
    ensure!(matches!(watch.next().await, Some(Ok(WatchItem::Started { .. }))), "expected Started");
    let mut tasks = JoinSet::new();
    for number in 0..WAITING_CLIENTS {
        let client = connect_with_session_ttl(cluster.endpoints(), ttl).await?;
        tasks.spawn(async move {
            let mut waiters = JoinSet::new();
            for waiter in 0..count / WAITING_CLIENTS {
                let lock = client.lock("busy").owner(format!("waiter {number}/{waiter}"));
                waiters.spawn(async move { lock.acquire().await?.release().await });
            }
            let mut held = 0;
            while let Some(done) = waiters.join_next().await {
                ensure!(done??.released, "a waiter lost its grant");
                held += 1;
            }
            ensure!(client.shutdown(CLUSTER_TIMEOUT).await, "shutdown timed out");
            Ok(held)
        });
    }
    eventually(ALL_GRANTS_TIMEOUT, "all of them wait", || async {
        (watcher.get("busy").await.ok()?.waiter_count as usize == count).then_some(())
    })
    .await?;
    first.release().await?;
    let (queued, granted) = timeout(ALL_GRANTS_TIMEOUT, watch_queue_and_grant_order(&mut watch, count))
        .await
        .context("the handovers timed out")??;
    let mut held = 0;
    while let Some(done) = tasks.join_next().await {
        held += done??;
    }
    ensure!(held == count, "{held} of {count} waiters were granted the lock");
    ensure!(queued == granted, "grants are not in queue order");
    Ok(())
}

/// Returns the owners in the order in which they queued and in the order in which they were granted the lock, according
/// to the watch.
async fn watch_queue_and_grant_order(
    watch: &mut leasehold_client::Watch,
    count: usize,
) -> Result<(Vec<String>, Vec<String>)> {
    let (mut queued, mut granted) = (Vec::new(), Vec::new());
    let mut seen = std::collections::HashSet::new();
    let mut token = 0;
    while granted.len() < count {
        match watch.next().await.context("the watch ended")?? {
            WatchItem::Event(event) if event.r#type() == EventType::Queued => {
                // A waiter that retries keeps its original queue position.
                if seen.insert(event.owner.clone()) {
                    queued.push(event.owner);
                }
            }
            WatchItem::Event(event) if event.r#type() == EventType::Granted => {
                ensure!(event.token > token, "token {} after {token}", event.token);
                token = event.token;
                granted.push(event.owner);
            }
            WatchItem::Gap { after, from } => anyhow::bail!("events between {after:?} and {from:?} were missed"),
            WatchItem::Event(_) | WatchItem::Started { .. } | WatchItem::Progress(_) => {}
        }
    }
    Ok((queued, granted))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_release_reports_reason_and_honors_lock_delay() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    test_seed("force_release_reports_reason_and_honors_lock_delay");
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let client = connect_with_session_ttl(cluster.endpoints(), Duration::from_secs(10)).await?;
    let operator = connect_with_session_ttl(cluster.endpoints(), Duration::from_secs(10)).await?;
    let delay = Duration::from_millis(1_000);
    let kept: Guard = client.lock("kept").acquire().await?;
    let force_released: Guard = client.lock("taken").lock_delay(delay).acquire().await?;
    let waiting = tokio::spawn({
        let operator = operator.clone();
        async move { operator.lock("taken").acquire().await }
    });
    eventually(CLUSTER_TIMEOUT, "the operator waits", || async {
        (operator.get("taken").await.ok()?.waiter_count == 1).then_some(())
    })
    .await?;
    let forced_at = Moment::now();
    ensure!(
        operator.force_release("taken", force_released.token(), "maintenance at noon").await?.released,
        "was not held"
    );
    let loss = timeout(CLUSTER_TIMEOUT, force_released.lost()).await.context("loss not reported")?;
    let Loss::Ended { reason: Some(leasehold_client::LossReason::Forced), note } = &loss else {
        anyhow::bail!("told {loss:?}");
    };
    ensure!(note == "maintenance at noon", "received {note:?}");
    ensure!(kept.is_held(), "the session's other lock was lost");
    let next = timeout(CLUSTER_TIMEOUT, waiting).await.context("the lock-delay never ended")???;
    ensure!(forced_at.elapsed() >= delay, "the lock-delay of {delay:?} was not honored");
    ensure!(next.token() > force_released.token(), "tokens must increase");
    let reported = operator.get("taken").await?.loss.context("the last loss is not recorded")?;
    ensure!(reported.note == "maintenance at noon" && reported.token == force_released.token().0, "{reported:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_cluster_starts_at_highest_format_level() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let status = StatusClient::fetch(&cluster.endpoints()[0]).await.context("no status")?;
    let highest = leasehold_state_machine::LEVEL_MAX;
    ensure!(status.level == highest && status.nodes.iter().all(|node| node.level_max == highest), "{status:?}");
    Ok(())
}
