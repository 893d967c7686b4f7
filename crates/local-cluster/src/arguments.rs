//! Parses the arguments of the verbs: nodes, and the amounts of faults.

use std::time::Duration;

use leasehold_command_io::args::parse_duration;
use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::print_notice;

use crate::dir::ClusterDir;
use crate::faults::{DiskFault, Fault};

const LEADER: &str = "leader";
/// Ten years.
const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(315_360_000);

/// Returns the nodes that each word names. A word is a number, `leader`, or a list of those.
pub(crate) async fn node_groups(cluster: &ClusterDir, words: &[String]) -> Result<Vec<Vec<u64>>, Failure> {
    let (count, mut leader, mut groups) = (cluster.node_count(), None, Vec::new());
    for word in words {
        let mut group = Vec::new();
        for name in word.split([',', ' ']).filter(|name| !name.is_empty()) {
            if name.eq_ignore_ascii_case(LEADER) {
                if leader.is_none() {
                    let id = cluster.find_leader().await?;
                    print_notice(&format!("node {id} is the leader"));
                    leader = Some(id);
                }
                group.extend(leader);
                continue;
            }
            let not_a_node =
                |_| Failure::usage(format!("'{name}' is not a node: use a number from 1 to {count}, or {LEADER}"));
            let id: u64 = name.parse().map_err(not_a_node)?;
            if !(1..=count).contains(&id) {
                return Err(Failure::usage(format!("there is no node {id}: the nodes are 1 to {count}")));
            }
            group.push(id);
        }
        if group.is_empty() {
            return Err(Failure::usage(format!("'{word}' is not a node: use a number from 1 to {count}, or {LEADER}")));
        }
        groups.push(group);
    }
    Ok(groups)
}

/// Returns the nodes that `words` name, sorted and each once.
pub(crate) async fn nodes(cluster: &ClusterDir, verb: &str, words: &[String]) -> Result<Vec<u64>, Failure> {
    if words.is_empty() {
        return Err(Failure::usage(format!("{verb} needs a node, as in: cluster.sh {verb} 2")));
    }
    Ok(sorted(node_groups(cluster, words).await?.concat()))
}

pub(crate) fn sorted(mut nodes: Vec<u64>) -> Vec<u64> {
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}

/// Splits the arguments of a verb such as `delay` into its nodes, and the amount that follows them.
pub(crate) fn split_amount<'a>(
    verb: &str,
    words: &'a [String],
    (amount, example): (&str, &str),
) -> Result<(&'a [String], String), Failure> {
    if words.len() < 2 {
        return Err(Failure::usage(format!("{verb} needs a node and {amount}, as in: cluster.sh {verb} 2 {example}")));
    }
    let is_node = |name: &str| name.eq_ignore_ascii_case(LEADER) || name.bytes().all(|byte| byte.is_ascii_digit());
    let further_nodes = words[1..words.len() - 1].iter().take_while(|word| word.split([',', ' ']).all(is_node)).count();
    let (nodes, rest) = words.split_at(1 + further_nodes);
    Ok((nodes, rest.join(" ")))
}

/// Returns the cuts between every two groups. A single group is split into its nodes.
pub(crate) fn cuts(groups: &[Vec<u64>], is_one_way: bool) -> Result<Vec<Fault>, Failure> {
    let groups = match groups {
        [nodes] => nodes.iter().map(|id| vec![*id]).collect(),
        groups => groups.to_vec(),
    };
    let mut links = Vec::new();
    for (index, sources) in groups.iter().enumerate() {
        let targets = groups[index + 1..].concat();
        links.extend(sources.iter().flat_map(|from| targets.iter().map(move |to| (*from, *to))));
    }
    if links.is_empty() || links.iter().any(|(from, to)| from == to) {
        return Err(Failure::usage("cut needs two different nodes, as in: cluster.sh cut 1 2"));
    }
    let cut = |(from, to): (u64, u64)| {
        let (from, to) = if is_one_way { (from, to) } else { (from.min(to), from.max(to)) };
        Fault::Cut { from, to, is_one_way }
    };
    Ok(links.into_iter().map(cut).collect())
}

pub(crate) fn duration(text: &str) -> Result<Duration, Failure> {
    let invalid = || {
        Failure::usage(format!(
            "'{text}' is not a duration: use whole milliseconds with one of the units ms, s, m, h and d, as in 200ms"
        ))
    };
    parse_duration(text).ok().filter(|duration| duration.subsec_nanos().is_multiple_of(1_000_000)).ok_or_else(invalid)
}

pub(crate) fn disk_fault(text: &str) -> Result<DiskFault, Failure> {
    match text.to_lowercase().as_str() {
        "hang" => Ok(DiskFault::Hang),
        "full" => Ok(DiskFault::Full),
        _ => duration(text).map(DiskFault::Slow).map_err(|_| {
            Failure::usage(format!(
                "'{text}' is not a fault of a disk: after the nodes, give a duration such as 500ms, hang or full"
            ))
        }),
    }
}

/// Returns the seconds in a step such as `+1h` or `-1h`.
pub(crate) fn clock_step_s(text: &str) -> Result<i64, Failure> {
    let step = duration(text.strip_prefix(['+', '-']).unwrap_or(text))?;
    if step.subsec_nanos() != 0 {
        return Err(Failure::usage(format!("cannot step a clock by {text}: use whole seconds")));
    }
    let seconds = i64::try_from(step.as_secs()).unwrap_or(i64::MAX);
    Ok(if text.starts_with('-') { -seconds } else { seconds })
}

/// Steps add up, as they do on a real clock.
pub(crate) fn stepped_clock(node: u64, offset_s: i64, step_s: i64) -> Result<Fault, Failure> {
    let offset_s = offset_s.saturating_add(step_s);
    if offset_s.unsigned_abs() > CLOCK_OFFSET_MAX.as_secs() {
        let limit = format!("{}d", CLOCK_OFFSET_MAX.as_secs() / 86_400);
        return Err(Failure::usage(format!(
            "the clock of node {node} would be wrong by more than {limit}: use a smaller step"
        )));
    }
    Ok(Fault::Clock(node, offset_s))
}
