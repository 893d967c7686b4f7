//! A client whose only endpoint is a host name with one IP address per node.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use leasehold_client::{Client, ClientOptions, transfer_leader};
use leasehold_platform::names::{Resolve, ResolveError};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, Proxy, eventually, free_port};

const PROXY_IPS: [Ipv4Addr; 3] =
    [Ipv4Addr::new(127, 0, 0, 2), Ipv4Addr::new(127, 0, 0, 3), Ipv4Addr::new(127, 0, 0, 4)];

struct FixedResolver;

impl Resolve for FixedResolver {
    fn resolve(&self, _: String) -> BoxFuture<'static, Result<Vec<IpAddr>, ResolveError>> {
        std::future::ready(Ok(PROXY_IPS.map(IpAddr::V4).into())).boxed()
    }
}

/// Puts a proxy in front of each node, on the same port of different IP addresses. Returns the proxies, and client
/// options with one host name that resolves to all of them.
async fn proxy_behind_one_hostname(cluster: &Cluster) -> Result<(Vec<Proxy>, ClientOptions)> {
    let (port, mut proxies) = (free_port()?, Vec::new());
    for (ip, target) in PROXY_IPS.into_iter().zip(cluster.endpoints()) {
        proxies.push(Proxy::start_at(SocketAddr::from((ip, port)), target, Duration::ZERO).await?);
    }
    let mut options = ClientOptions::new([format!("locks:{port}")]).without_discovery();
    options.dialer = options.dialer.with_resolver(Arc::new(FixedResolver)).context("TCP supports a resolver")?;
    Ok((proxies, options))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_follows_leader_across_resolved_addresses() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    cluster.wait_until_all_applied().await?;
    let (_proxies, options) = proxy_behind_one_hostname(&cluster).await?;
    let client = Client::connect(options).await?;
    let operator = ClientOptions::new(cluster.endpoints());
    for id in [2, 3, 1] {
        let acquires = || cluster.node(id).call_count("connect", "acquire");
        let is_served_by_leader = || async {
            // On a busy machine, a transfer can fail or an election can undo it.
            if cluster.wait_for_leader().await.ok()? != id {
                transfer_leader(&operator, Some(id)).await.ok()?;
            }
            let before = acquires().await.ok()?;
            client.lock("a").try_acquire().await.ok()?.acquired()?.release().await.ok()?;
            (acquires().await.ok()? > before).then_some(())
        };
        eventually(2 * CLUSTER_TIMEOUT, &format!("the client uses node {id}"), is_served_by_leader).await?;
    }
    Ok(())
}
