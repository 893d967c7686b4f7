//! Checks that the addresses in `--endpoints` belong to one cluster.
//!
//! A client starts at any of them. If they belong to different clusters, each cluster is healthy by itself, and clients
//! with the same settings hold the same lock at once.

use std::future::ready;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt as _, StreamExt as _};
use leasehold_client::{ClientOptions, StatusResponse, cluster_status};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_platform::names::{Resolve, ResolveError};
use leasehold_platform::net::host_of;
use tokio::time::{sleep, timeout};

/// How long the other addresses have once the first has responded. This is all the delay that a frozen node causes.
const RESPONSE_WINDOW: Duration = Duration::from_secs(1);

/// An endpoint, or one of the IP addresses of its host name.
struct Target {
    /// How the message names it.
    name: String,
    /// Options that connect only to this target.
    options: ClientOptions,
}

/// Queries every address, and fails if two respond for different clusters. An address that does not respond passes.
/// Returns the responses, each with the name of its target.
pub(crate) fn check_one_cluster(
    options: &ClientOptions,
) -> BoxFuture<'_, Result<Vec<(String, StatusResponse)>, Failure>> {
    Box::pin(async move {
        let endpoints = options.endpoints.iter().map(|address| {
            let queries = find_targets(options, address).map(|targets| {
                let has_others = options.endpoints.len() > 1 || targets.len() > 1;
                targets.into_iter().filter(|_| has_others).map(query).collect::<FuturesUnordered<_>>()
            });
            queries.flatten_stream().boxed()
        });
        let mut pending = stream::select_all(endpoints).filter_map(ready);
        let Some(first) = pending.next().await else { return Ok(Vec::new()) };
        let mut responses: Vec<_> = pending.take_until(sleep(RESPONSE_WINDOW)).collect().await;
        responses.push(first);
        compare_clusters(responses.iter().map(|(name, status)| (name.as_str(), status)).collect())?;
        Ok(responses)
    })
}

/// Fails if the responses, each with its address, are from different clusters.
pub(super) fn compare_clusters(mut responses: Vec<(&str, &StatusResponse)>) -> Result<(), Failure> {
    // A node that is empty, or has only begun to join, has no cluster.
    responses.retain(|(_, status)| !status.cluster_id.is_empty());
    let differs_from_any = |status| responses.iter().any(|(_, other)| are_different_clusters(status, other));
    if !responses.iter().any(|(_, status)| differs_from_any(status)) {
        return Ok(());
    }
    responses.sort_by_key(|(address, _)| *address);
    let describe = |(address, status): &(&str, &StatusResponse)| format!("{address} is in {}", status.cluster_id);
    let addresses = responses.iter().map(describe).collect::<Vec<_>>().join(", ");
    let has_one_id = responses.iter().all(|(_, status)| status.cluster_id == responses[0].1.cluster_id);
    let cause = if has_one_id { ". They have the same id, so they run on copies of the same data" } else { "" };
    let message = format!(
        "the addresses belong to different clusters, which can each grant the same lock: {addresses}{cause}. Remove the \
         wrong addresses from the endpoints, or see \"Nodes of different clusters\" in docs/runbook.md"
    );
    Err(Failure::new(Exit::Rejected, message))
}

/// Copies of a data directory, as in cloned machines, have the same cluster id. But two majorities of one cluster share a
/// node, so two responses that each count a majority, and have no running node in common, are from different clusters.
fn are_different_clusters(one: &StatusResponse, other: &StatusResponse) -> bool {
    if one.cluster_id != other.cluster_id {
        return true;
    }
    let both_have_majority = one.failures_tolerated.is_some() && other.failures_tolerated.is_some();
    let is_up_in_other = |address: &str| other.nodes.iter().any(|node| node.up && node.address == address);
    let share_a_node = one.nodes.iter().any(|node| node.up && is_up_in_other(&node.address));
    both_have_majority && !share_a_node
}

/// A connection to a host name reaches only one of its IP addresses, so each of them is a target of its own.
async fn find_targets(options: &ClientOptions, address: &str) -> Vec<Target> {
    let hosts = options.dialer.hosts();
    if hosts.needs_lookup(address) {
        // The query of a name that does not resolve fails like that of any other unreachable address.
        let _resolved = timeout(options.call_timeout, options.dialer.look_up(address)).await;
    }
    let ips = hosts.known().remove(&host_of(address).to_ascii_lowercase()).unwrap_or_default();
    let options = ClientOptions { endpoints: vec![address.to_owned()], ..options.clone() };
    if ips.len() < 2 {
        return vec![Target { name: address.to_owned(), options }];
    }
    let pin = |ip: IpAddr| {
        let dialer = options.dialer.with_resolver(Arc::new(FixedResolver(ip)))?;
        Some(Target { name: format!("{address} ({ip})"), options: ClientOptions { dialer, ..options.clone() } })
    };
    ips.into_iter().filter_map(pin).collect()
}

async fn query(target: Target) -> Option<(String, StatusResponse)> {
    let status = cluster_status(&target.options).await.ok()?;
    Some((target.name, status))
}

/// Resolves every name to one address. TLS still verifies the name.
struct FixedResolver(IpAddr);

impl Resolve for FixedResolver {
    fn resolve(&self, _: String) -> BoxFuture<'static, Result<Vec<IpAddr>, ResolveError>> {
        ready(Ok(vec![self.0])).boxed()
    }
}
