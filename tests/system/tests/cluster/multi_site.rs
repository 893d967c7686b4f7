//! Tests multi-site clusters: long round trips, leader priorities, and clock skew.

use std::time::Duration;

use anyhow::{Context, Error, Result, ensure};
use leasehold_client::{Client, ClientOptions, transfer_leader};
use leasehold_platform::tls::ClusterSecret;
use leasehold_proto::v1::StatusResponse;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, dialer_from_secret, eventually};
use leasehold_testkit::third_party::{RespConnection, encode_resp_command};

const ROUND_TRIP: Duration = Duration::from_millis(300);

fn start_all(cluster: &mut Cluster) -> Result<()> {
    cluster.ids().into_iter().try_for_each(|id| cluster.node_mut(id).start())
}

/// Waits until the status from node `id` satisfies the condition.
async fn wait_for_status(
    cluster: &Cluster,
    id: u64,
    description: &str,
    condition: impl Fn(&StatusResponse) -> bool,
) -> Result<StatusResponse> {
    let check = || async { cluster.status(id).await.filter(&condition) };
    eventually(CLUSTER_TIMEOUT, description, check).await.with_context(|| cluster.log_tails())
}

async fn read_metric(cluster: &Cluster, id: u64, name: &str) -> Result<f64> {
    let page = cluster.node(id).http_get("/metrics").await?;
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    Ok(value.with_context(|| format!("no {name} in {page}"))?.parse()?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_tls_cluster_bootstraps_and_fails_over_at_max_round_trip() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let secret = directory.path().join("secret");
    std::fs::write(&secret, ClusterSecret::generate().map_err(Error::msg)?.line())?;
    let options = ClusterOptions { tuning: Vec::new(), secret_file: Some(secret.clone()), ..ClusterOptions::default() };
    let mut cluster = Cluster::new_unstarted(&options)?;
    let _proxies = cluster.add_peer_latency(ROUND_TRIP).await?;
    start_all(&mut cluster)?;

    let is_measured = |status: &StatusResponse| {
        let round_trips = status.nodes.iter().flat_map(|node| &node.round_trips);
        status.leader.is_some() && round_trips.filter(|to| Duration::from_micros(to.micros) >= ROUND_TRIP).count() == 6
    };
    let status = wait_for_status(&cluster, 1, "all round trips are measured", is_measured).await?;
    let (leader, follower) = (status.leader(), status.leader() % 3 + 1);

    // In an idle cluster, only heartbeats prevent a new election. Ten heartbeats take longer than an election timeout.
    let name = format!("leasehold_peer_seconds_count{{peer=\"{follower}\"}}");
    let has_idled = || async { read_metric(&cluster, leader, &name).await.ok().filter(|count| *count >= 10.0) };
    eventually(CLUSTER_TIMEOUT, "the leader sends heartbeats", has_idled).await.with_context(|| cluster.log_tails())?;
    ensure!(read_metric(&cluster, leader, "leasehold_term").await? == status.term as f64, "{}", cluster.log_tails());

    let name = format!("leasehold_peer_round_trip_seconds{{peer=\"{leader}\"}}");
    ensure!(read_metric(&cluster, follower, &name).await? >= ROUND_TRIP.as_secs_f64());

    let mut options = ClientOptions::new([cluster.node(follower).client_address()]).without_discovery();
    (options.dialer, options.call_timeout) = (dialer_from_secret(&secret)?, CLUSTER_TIMEOUT);
    let client = Client::connect(options).await?;
    let before = client.lock("before").own_lease().acquire().await?;
    cluster.node_mut(leader).kill()?;
    let after = client.lock("after").own_lease().acquire().await.with_context(|| cluster.log_tails())?;
    ensure!(after.token() > before.token());
    ensure!(client.get("before").await?.holders.len() == 1, "the lock was lost in the failover");
    Ok(())
}

/// Resent one by one, the commands would need 64 round trips, which is longer than their timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_pipeline_survives_failover_in_order() -> Result<()> {
    let options = ClusterOptions { tuning: Vec::new(), redis: true, ..ClusterOptions::default() };
    let mut cluster = Cluster::new_unstarted(&options)?;
    let _proxies = cluster.add_peer_latency(Duration::from_millis(100)).await?;
    start_all(&mut cluster)?;
    cluster.wait_until_ready().await?;
    let is_healthy = |status: &StatusResponse| status.leader.is_some() && status.failures_tolerated == Some(1);
    let leader = wait_for_status(&cluster, 1, "the cluster is healthy", is_healthy).await?.leader();
    let mut redis = RespConnection::connect(&cluster.node(leader % 3 + 1).redis_address()).await?;
    ensure!(redis.call(&["SET", "before", "me", "NX", "PX", "60000"]).await? == b"+OK\r\n");

    cluster.node_mut(leader).kill()?;
    let script =
        "redis.call('set', KEYS[1], 'me', 'nx', 'px', 60000) return redis.call('leasehold.token', KEYS[1], 'me')";
    let acquire = |n| encode_resp_command(&["EVAL", script, "1", &format!("lock:{n}")]);
    redis.send(&(0..64).flat_map(acquire).collect::<Vec<_>>()).await?;
    let mut tokens = Vec::new();
    for n in 0..64 {
        let reply = String::from_utf8(redis.read_reply().await?)?;
        let token = reply.trim_matches([':', '\r', '\n']).parse::<u64>();
        tokens.push(token.with_context(|| format!("command {n}: {reply}{}", cluster.log_tails()))?);
    }
    ensure!(tokens.is_sorted(), "{tokens:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_returns_to_preferred_node_except_after_manual_transfer() -> Result<()> {
    // Use long election timeouts. A manual transfer suspends leader priorities, and a spurious election on a busy
    // machine would end that suspension early.
    let tuning = vec!["election-min = \"2s\"".to_owned(), "election-max = \"3s\"".to_owned()];
    let mut cluster = Cluster::new_unstarted(&ClusterOptions { tuning, ..ClusterOptions::default() })?;
    cluster.node_mut(3).set_extra_args(&["--leader-priority", "10"]);
    start_all(&mut cluster)?;
    let status = wait_for_status(&cluster, 1, "node 3 leads", |status| status.leader == Some(3)).await?;
    assert_eq!(status.nodes.iter().map(|node| node.leader_priority).collect::<Vec<_>>(), [0, 0, 10]);

    transfer_leader(&ClientOptions::new(cluster.endpoints()), Some(2)).await?;
    let is_suspended = |status: &StatusResponse| status.advice.contains("`leasehold cluster transfer-leader 3`");
    wait_for_status(&cluster, 1, "priorities are suspended", is_suspended).await?;

    // With node 3 down, node 2 can only transfer leadership to node 1 when it stops. Unlike a manual transfer, this
    // does not suspend leader priorities.
    cluster.node_mut(3).kill()?;
    let client = Client::connect(ClientOptions::new([cluster.node(2).client_address()])).await?;
    client.lock("newer-entry").acquire().await?.release().await?;
    cluster.node_mut(2).terminate()?;
    for id in [2, 3] {
        cluster.node_mut(id).start()?;
    }
    wait_for_status(&cluster, 1, "node 3 leads again", |status| status.leader == Some(3)).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clock_skew_is_reported_in_log_status_and_metric_until_fixed() -> Result<()> {
    let mut cluster = Cluster::new_unstarted(&ClusterOptions { redis: true, ..ClusterOptions::default() })?;
    let (clock, staged) = (cluster.dir().join("clock"), cluster.dir().join("clock.new"));
    let set_offset = |seconds: i64| {
        std::fs::write(&staged, format!("0 {seconds}\n"))?;
        std::fs::rename(&staged, &clock)
    };
    set_offset(0)?;
    cluster.node_mut(2).set_extra_args(&["--test-clock", clock.to_str().context("the path is not UTF-8")?]);
    start_all(&mut cluster)?;
    cluster.wait_for_leader().await?;

    set_offset(-3_600)?;
    let expected = "the clock of node 2 is 1h behind the other nodes: see \"Clock skew\" in docs/runbook.md";
    wait_for_status(&cluster, 1, "only node 2 is reported", |status| status.advice == expected).await?;
    ensure!(read_metric(&cluster, 2, "leasehold_clock_skew_seconds").await? < -3_500.0);
    let is_logged = || async { cluster.node(2).log_tail().contains("wall clock is 1h behind").then_some(()) };
    eventually(CLUSTER_TIMEOUT, "node 2 logs its skew", is_logged).await?;
    let expire_at = async |node| {
        let mut redis = RespConnection::connect(&cluster.node(node).redis_address()).await?;
        anyhow::Ok(String::from_utf8(redis.call(&["EXPIREAT", "k", "99999999999"]).await?)?)
    };
    let reply = expire_at(2).await?;
    ensure!(reply.starts_with("-LEASEHOLD an absolute expiry time cannot be used"), "{reply}");
    // Until node 1 has read the clock of node 3, it cannot tell whether its own clock or that of node 2 is wrong.
    let is_accepted = || async { expire_at(1).await.ok().filter(|reply| reply.starts_with(":0")) };
    eventually(CLUSTER_TIMEOUT, "node 1 accepts an absolute expiry time", is_accepted).await?;

    set_offset(0)?;
    wait_for_status(&cluster, 1, "no clock is reported", |status| status.advice.is_empty()).await?;
    Ok(())
}
