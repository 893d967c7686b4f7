//! The `leasehold cluster` subcommands.

pub(crate) mod can_stop;
pub(crate) mod closed_namespaces;
mod down_nodes;
mod encryption;
mod format_level;
pub(crate) mod health;
pub(crate) mod init;
mod placement;
mod redis_rejections;

use std::collections::BTreeMap;

use leasehold_client::{NodeStatus, StatusResponse, cluster_status, cluster_status_with_redis_rejections};
use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output;
use leasehold_json::{StatusJson, non_empty, role_name};
use serde::Serialize;

use self::closed_namespaces::ClosedNamespace;
use self::encryption::{encryption_summary, secrets_summary};
use self::placement::{leader_priorities_summary, round_trips_summary};
use super::{diagnose, print_result};
use crate::health::{check_one_cluster, failure_tolerance_text, reported_problem};

#[derive(Debug, clap::Args)]
pub struct StatusArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub struct RaiseLevelArgs {
    /// Target format level; exit 65 if a member does not support it (default: the highest that all members support)
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    level: Option<u32>,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct ExtendedStatusJson<'a> {
    #[serde(flatten)]
    status: StatusJson<'a>,
    /// `None` if they could not be read.
    closed_namespaces: Option<&'a [ClosedNamespace]>,
}

pub(super) async fn status(args: StatusArgs) -> Result<Exit, Failure> {
    let options = args.connection.client_options();
    let (compared, fetched) = tokio::join!(check_one_cluster(&options), cluster_status_with_redis_rejections(&options));
    compared?;
    let status = diagnose(&options, fetched).await?;
    if !status.trouble.is_empty() {
        output::print_notice(&format!("leasehold: {}", status.trouble));
    } else if status.leader.is_none() {
        // The node has no leader and has not reported a reason yet.
        output::print_notice("leasehold: no leader");
    }
    if let Some(builds) = build_mismatch_text(&status.nodes) {
        output::print_notice(&format!("leasehold: the nodes run different builds: {builds}"));
    }
    let closed = ClosedNamespace::list(&options, &status).await;
    let json = ExtendedStatusJson { status: StatusJson::from(&status), closed_namespaces: closed.as_deref() };
    print_result(args.output.output, &json, || {
        let header = ["ID", "ADDRESS", "ROLE", "APPLIED", "UP", "LEVEL MAX", "STATE", "VERSION", "PEER ADDRESS"];
        output::print_table(header, status.nodes.iter().map(node_row));
        if !status.cluster_id.is_empty() {
            output::print_notice(&format!("leasehold: format level {}", status.level));
        }
        let lines = [round_trips_summary, leader_priorities_summary, encryption_summary, secrets_summary]
            .map(|line| line(&status.nodes));
        let upgrade = format_level::upgrade_advice(&status);
        let tolerance = status.failures_tolerated.map(|failures| failure_tolerance_text(failures, &status.nodes));
        let advice = non_empty(&status.advice).map(str::to_owned);
        let rejections = status.redis_rejections.iter().flat_map(redis_rejections::summary);
        let closed = closed.iter().flatten().map(ClosedNamespace::describe);
        // Without a majority, the advice to remove a node cannot be followed.
        let nodes = status.nodes.iter().filter(|node| node.up || status.failures_tolerated.is_some());
        let problems = nodes.map(|node| reported_problem(node).map(str::to_owned));
        for line in lines
            .into_iter()
            .chain(problems)
            .chain([upgrade, tolerance, advice])
            .flatten()
            .chain(closed)
            .chain(rejections)
        {
            output::print_notice(&format!("leasehold: {line}"));
        }
    })?;
    Ok(Exit::Ok)
}

/// The JSON output of `cluster raise-level`.
#[derive(Debug, Serialize)]
struct LevelJson {
    level: u32,
    level_before: u32,
}

pub(super) async fn raise_level(args: RaiseLevelArgs) -> Result<Exit, Failure> {
    let options = args.connection.client_options();
    let raised = diagnose(&options, leasehold_client::raise_level(&options, args.level).await).await?;
    let (level, level_before) = (raised.level, raised.level_before);
    let json = LevelJson { level, level_before };
    let row = [level.to_string(), level_before.to_string()];
    print_result(args.output.output, &json, || output::print_table(["LEVEL", "BEFORE"], [row]))?;
    // Print advice but still exit with 0, because scripts run this command after upgrading each node. With `--level`, a
    // node that is too old has already caused an error.
    if args.level.is_none()
        && let Ok(status) = cluster_status(&options).await
        // The responding node may not have applied the new level yet.
        && let Some(advice) = format_level::upgrade_advice(&StatusResponse { level, ..status })
    {
        output::print_notice(&format!("leasehold: {advice}"));
    }
    Ok(Exit::Ok)
}

/// Describes whether the node's state matches that of the responding node.
fn state_check_text(node: &NodeStatus) -> String {
    match (node.differs_at, node.agreed_at) {
        (Some(index), _) => format!("DIVERGED at {index}"),
        (None, Some(index)) => format!("same at {index}"),
        (None, None) => "-".to_owned(),
    }
}

/// Lists the nodes by build. Returns `None` if all nodes that are up run the same build.
fn build_mismatch_text(nodes: &[NodeStatus]) -> Option<String> {
    let builds = group_nodes_by(nodes, |node| node.version.as_str());
    let describe = |(version, nodes): (&&str, &String)| format!("{version} ({nodes})");
    (builds.len() > 1).then(|| builds.iter().map(describe).collect::<Vec<_>>().join(", "))
}

/// Groups the nodes that are up by a key, and formats each group as text such as "nodes 1, 3".
fn group_nodes_by<'a, K: Ord>(nodes: &'a [NodeStatus], key_of: impl Fn(&'a NodeStatus) -> K) -> BTreeMap<K, String> {
    let mut groups: BTreeMap<K, Vec<String>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.up) {
        groups.entry(key_of(node)).or_default().push(node.id.to_string());
    }
    let name = |ids: Vec<String>| format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "));
    groups.into_iter().map(|(common, ids)| (common, name(ids))).collect()
}

fn node_row(node: &NodeStatus) -> [String; 9] {
    let role = node.catching_up.map_or_else(|| role_name(node.role()), |percent| format!("joining ({percent} %)"));
    let up = if node.up { "yes" } else { "no" };
    let level_max = if node.level_max == 0 { "-".to_owned() } else { node.level_max.to_string() };
    let (id, applied) = (node.id.to_string(), node.applied.to_string());
    let text = |text| non_empty(text).unwrap_or("-").to_owned();
    let (version, peers) = (text(&node.version), text(&node.peer_address));
    [id, node.address.clone(), role, applied, up.to_owned(), level_max, state_check_text(node), version, peers]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn build_mismatch_lists_only_nodes_that_are_up() {
        let node = |id, up, version: &str| NodeStatus { id, up, version: version.to_owned(), ..Default::default() };
        let describe = |nodes: &[NodeStatus]| build_mismatch_text(nodes).unwrap_or_default();
        assert_eq!(describe(&[node(1, true, "1.2.0"), node(2, true, "1.2.0"), node(3, false, "")]), "");
        let mixed = [node(1, true, "1.2.0"), node(2, true, "1.1.0"), node(3, true, "1.2.0")];
        assert_eq!(describe(&mixed), "1.1.0 (node 2), 1.2.0 (nodes 1, 3)");
    }
}
