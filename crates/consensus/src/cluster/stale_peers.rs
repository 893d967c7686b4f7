//! Warns of a voter whose `--peers` list only removed nodes.
//!
//! A node reads `--peers` only at its start, and its config file may have been corrected since. The list therefore
//! blocks no membership change. It matters once the node loses its data, and has to find the cluster again.

use std::collections::BTreeSet;

use crate::leader::leadership::Leadership;
use crate::raft::membership;
use crate::types::{NodeNumber, format_node_numbers};

/// Returns a warning if `listed` has other nodes than `voter`, but none of the other `members`.
pub(crate) fn stale_peers_warning(
    voter: NodeNumber,
    listed: &[NodeNumber],
    members: &BTreeSet<NodeNumber>,
) -> Option<String> {
    let others: BTreeSet<NodeNumber> = listed.iter().copied().filter(|node| *node != voter).collect();
    // The peers of a single node may have yet to join it.
    (members.len() > 1 && !others.is_empty() && others.is_disjoint(members)).then(|| {
        format!(
            "node {voter} was started with --peers that list only removed nodes ({}): make sure that its configuration \
             lists the current nodes, which it needs to rejoin if it loses its data. This warning ends at its next start",
            format_node_numbers(&others)
        )
    })
}

/// Logs the warning whenever it begins to apply to this node. Returns once openraft has stopped.
pub(crate) async fn log_stale_peers(leadership: &Leadership, listed: &[NodeNumber]) {
    let (mut changes, own) = (leadership.server_changes(), *leadership.raft.node_id());
    let mut logged = None;
    loop {
        let latest = membership::latest(&leadership.raft);
        let members = latest.nodes().map(|(id, _)| id.number()).collect();
        // A joining node replays old memberships, in which it is not a voter.
        let is_voter = latest.voter_ids().any(|voter| voter == own);
        let warning = stale_peers_warning(own.number(), listed, &members).filter(|_| is_voter);
        if let Some(warning) = warning.as_ref().filter(|_| warning != logged) {
            tracing::warn!("{warning}");
        }
        logged = warning;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voter_is_reported_only_if_all_its_other_peers_are_removed() {
        for (listed, members, expected) in [
            (&[1, 2, 3][..], &[1, 4, 5][..], true),
            (&[1, 2, 3], &[1, 3, 4], false),
            (&[1, 2, 3], &[1], false),
            (&[1], &[1, 2], false),
            // The node is down, or runs a build that reports no list.
            (&[], &[1, 2], false),
        ] {
            let warning = stale_peers_warning(1, listed, &members.iter().copied().collect());
            assert_eq!(warning.is_some(), expected, "listed {listed:?}, members {members:?}");
        }
    }
}
