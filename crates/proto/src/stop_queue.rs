//! The lock through which `leasehold cluster can-stop --wait` reserves a stop. The command writes it, and nodes read it.

pub const NAMESPACE: &str = "leasehold";
pub const LOCK_NAME: &str = "stopping";

/// What an entry says about its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryKind {
    /// The node may stop at any moment.
    Claim,
    /// The quorum still needs the node.
    Waiting,
    /// Either of these, from a command before version 0.4.0.
    Unmarked,
}

/// Returns the owner of an entry. Older commands parse the text after `node ` as a number, so they count a claim and
/// ignore a waiting entry.
#[must_use]
pub fn owner(node: u64, is_claim: bool) -> String {
    if is_claim { format!("node +{node}") } else { format!("node {node} (waiting)") }
}

#[must_use]
pub fn parse_owner(owner: &str) -> Option<(u64, EntryKind)> {
    let text = owner.strip_prefix("node ")?;
    let (number, kind) = match (text.strip_prefix('+'), text.strip_suffix(" (waiting)")) {
        (Some(number), _) => (number, EntryKind::Claim),
        (None, Some(number)) => (number, EntryKind::Waiting),
        (None, None) => (text, EntryKind::Unmarked),
    };
    Some((number.parse().ok()?, kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_commands_count_only_claims() {
        for (is_claim, kind) in [(true, EntryKind::Claim), (false, EntryKind::Waiting)] {
            let owner = owner(3, is_claim);
            assert_eq!(parse_owner(&owner), Some((3, kind)));
            assert_eq!(owner.strip_prefix("node ").unwrap().parse::<u64>().ok(), is_claim.then_some(3));
        }
        assert_eq!(parse_owner("node 3"), Some((3, EntryKind::Unmarked)));
    }
}
