//! `leasehold cluster …`.

pub(super) mod can_stop;
mod encryption;
pub(super) mod health;
mod level;
mod placement;
mod quorum;
mod stop_queue;

use std::collections::BTreeMap;

use leasehold_cli::args::{OutputArgs, ReachArgs};
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, Format};
use leasehold_cli::reaching;
use leasehold_client::{NodeStatus, StatusResponse, cluster_status};
use leasehold_json::{StatusJson, role_name, some_text};
use serde::Serialize;

use self::encryption::{encryption, secrets};
use self::placement::{leader_priorities, round_trips};

#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    reach: ReachArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RaiseLevelArgs {
    /// Target format level; exit 65 if a member does not support it (default: the highest that all members support)
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    level: Option<u32>,
    #[command(flatten)]
    reach: ReachArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn status(args: StatusArgs) -> Result<Exit, Failure> {
    let options = args.reach.options();
    let status = match cluster_status(&options).await {
        Ok(status) => status,
        Err(error) => return Err(reaching::unreached(&options, error).await),
    };
    if !status.trouble.is_empty() {
        output::note(&format!("leasehold: {}", status.trouble));
    } else if status.leader.is_none() {
        // The node has no leader, and gives no reason yet.
        output::note("leasehold: no leader");
    }
    if let Some(builds) = different_builds(&status.nodes) {
        output::note(&format!("leasehold: the nodes run different builds: {builds}"));
    }
    match args.output.output {
        Format::Json => {
            output::json(&StatusJson::from(&status))?;
        }
        Format::Table => {
            output::table(
                ["ID", "ADDRESS", "ROLE", "APPLIED", "UP", "LEVEL MAX", "STATE", "VERSION", "PEER ADDRESS"],
                status.nodes.iter().map(row),
            );
            output::note(&format!("leasehold: format level {}", status.level));
            let lines = [round_trips, leader_priorities, encryption, secrets].map(|line| line(&status.nodes));
            for told in lines.into_iter().chain([level::advice(&status)]).flatten() {
                output::note(&format!("leasehold: {told}"));
            }
            if let Some(failures) = status.failures_tolerated {
                output::note(&format!("leasehold: {}", survives(failures)));
            }
            if !status.advice.is_empty() {
                output::note(&format!("leasehold: {}", status.advice));
            }
        }
    }
    Ok(Exit::Ok)
}

/// What `-o json` prints.
#[derive(Debug, Serialize)]
struct LevelJson {
    level: u32,
    level_before: u32,
}

pub(super) async fn raise_level(args: RaiseLevelArgs) -> Result<Exit, Failure> {
    let options = args.reach.options();
    let raised = match leasehold_client::raise_level(&options, args.level).await {
        Ok(raised) => raised,
        Err(error) => return Err(reaching::unreached(&options, error).await),
    };
    let (level, level_before) = (raised.level, raised.level_before);
    match args.output.output {
        Format::Json => {
            output::json(&LevelJson { level, level_before })?;
        }
        Format::Table => output::table(["LEVEL", "BEFORE"], [[level.to_string(), level_before.to_string()]]),
    }
    // The exit code stays 0: scripts run this after each node of an upgrade. With --level, an older node is an error.
    if args.level.is_none()
        && let Ok(status) = cluster_status(&options).await
        // The responding node may not have applied the new level yet.
        && let Some(advice) = level::advice(&StatusResponse { level, ..status })
    {
        output::note(&format!("leasehold: {advice}"));
    }
    Ok(Exit::Ok)
}

/// Whether its tables are equal to those of the answering node.
fn tables(node: &NodeStatus) -> String {
    match (node.differs_at, node.agreed_at) {
        (Some(index), _) => format!("DIVERGED at {index}"),
        (None, Some(index)) => format!("same at {index}"),
        (None, None) => "-".to_owned(),
    }
}

/// Which nodes run which build. None if all that are up run the same one.
fn different_builds(nodes: &[NodeStatus]) -> Option<String> {
    let builds = grouped(nodes, |node| node.version.as_str());
    let tell = |(version, nodes): (&&str, &String)| {
        let version = if version.is_empty() { "unknown version" } else { version };
        format!("{version} ({nodes})")
    };
    (builds.len() > 1).then(|| builds.iter().map(tell).collect::<Vec<_>>().join(", "))
}

/// Names the nodes that are up, by what they have in common.
fn grouped<'a, K: Ord>(nodes: &'a [NodeStatus], by: impl Fn(&'a NodeStatus) -> K) -> BTreeMap<K, String> {
    let mut groups: BTreeMap<K, Vec<String>> = BTreeMap::new();
    for node in nodes.iter().filter(|node| node.up) {
        groups.entry(by(node)).or_default().push(node.id.to_string());
    }
    let name = |ids: Vec<String>| format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "));
    groups.into_iter().map(|(common, ids)| (common, name(ids))).collect()
}

fn survives(failures: u32) -> String {
    match failures {
        0 => "cannot tolerate another node failure".to_owned(),
        1 => "tolerates 1 node failure".to_owned(),
        more => format!("tolerates {more} node failures"),
    }
}

fn row(node: &NodeStatus) -> [String; 9] {
    let role = node.catching_up.map_or_else(|| role_name(node.role()), |percent| format!("joining ({percent} %)"));
    let up = if node.up { "yes" } else { "no" };
    let level_max = if node.level_max == 0 { "-".to_owned() } else { node.level_max.to_string() };
    let (id, applied) = (node.id.to_string(), node.applied.to_string());
    let text = |text| some_text(text).unwrap_or("-").to_owned();
    let (version, peers) = (text(&node.version), text(&node.peer_address));
    [id, node.address.clone(), role, applied, up.to_owned(), level_max, tables(node), version, peers]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_builds_are_told_of_nodes_that_are_up() {
        let node = |id, up, version: &str| NodeStatus { id, up, version: version.to_owned(), ..Default::default() };
        let told = |nodes: &[NodeStatus]| different_builds(nodes).unwrap_or_default();
        assert_eq!(told(&[node(1, true, "1.2.0"), node(2, true, "1.2.0"), node(3, false, "")]), "");
        assert_eq!(told(&[node(1, true, ""), node(2, true, "")]), "", "an old node answers for all of them");
        let mixed = [node(1, true, "1.2.0"), node(2, true, "1.1.0"), node(3, true, "1.2.0")];
        assert_eq!(told(&mixed), "1.1.0 (node 2), 1.2.0 (nodes 1, 3)");
        let old = [node(1, true, ""), node(2, true, "1.2.0")];
        assert_eq!(told(&old), "unknown version (node 1), 1.2.0 (node 2)");
    }
}
