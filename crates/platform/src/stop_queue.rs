//! The lock through which `leasehold cluster can-stop --wait` reserves a stop. The command writes it, and nodes read it.

pub const NAMESPACE: &str = "leasehold";
pub const LOCK_NAME: &str = "stopping";

const OWNER_PREFIX: &str = "node ";
/// Commands before version 0.4.0 ignore an owner with this suffix.
const WAITING_SUFFIX: &str = " (waiting)";

/// Returns the owner of an entry. A claim means that the node may stop at any moment. Any other entry belongs to a node
/// that the quorum still needs.
#[must_use]
pub fn owner(node: u64, is_claim: bool) -> String {
    format!("{OWNER_PREFIX}{node}{}", if is_claim { "" } else { WAITING_SUFFIX })
}

#[must_use]
pub fn claimed_node(owner: &str) -> Option<u64> {
    owner.strip_prefix(OWNER_PREFIX)?.parse().ok()
}

/// Returns the node of an entry, whether it is a claim or not.
#[must_use]
pub fn queued_node(owner: &str) -> Option<u64> {
    claimed_node(owner.strip_suffix(WAITING_SUFFIX).unwrap_or(owner))
}
