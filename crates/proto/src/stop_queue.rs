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
}

/// Returns the owner of an entry. Commands and nodes of different versions read each other's, so the text is fixed.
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
        (None, None) => return None,
    };
    Some((number.parse().ok()?, kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_names_the_node_and_the_kind() {
        for (is_claim, text, kind) in
            [(true, "node +3", EntryKind::Claim), (false, "node 3 (waiting)", EntryKind::Waiting)]
        {
            assert_eq!(owner(3, is_claim), text);
            assert_eq!(parse_owner(text), Some((3, kind)));
        }
    }
}
