//! The limit that `cluster-size-file` puts on node numbers (RULES.md, M82).
//!
//! Admission and removal apply the same test. A node therefore joins only if no voter would remove it at its next stop.

use std::sync::Arc;

use leasehold_platform::net::host_of;
use parking_lot::Mutex;

use crate::cluster::peer_survey::is_hostname;
use crate::types::NodeNumber;

/// The size that this node last read, and acts on. `None` if it has no file, or cannot read it.
pub(crate) type SharedClusterSize = Arc<Mutex<Option<NodeNumber>>>;

/// The size that one node reads.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SizeLimit<'a> {
    pub(crate) size: NodeNumber,
    /// The peer address of the node that reads the size.
    pub(crate) reader_address: &'a str,
}

impl SizeLimit<'_> {
    /// A node in another DNS domain is not the orchestrator's, so the size does not apply to it.
    pub(crate) fn excludes(self, node: NodeNumber, peer_address: &str) -> bool {
        node > self.size && domain_of(peer_address) == domain_of(self.reader_address)
    }
}

/// Returns `None` for an IP address.
fn domain_of(address: &str) -> Option<&str> {
    is_hostname(address).then(|| host_of(address).split_once('.').map_or("", |(_, domain)| domain))
}
