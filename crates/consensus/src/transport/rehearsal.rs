//! Separates the nodes of a rehearsal from all other nodes (RULES.md, M87).
//!
//! A rehearsal is often set up with a copy of production's config file and secret, or on a machine that production
//! still lists in its `peers`. Its nodes could then join production, or count there as a foreign cluster.
//!
//! Every relation between two nodes starts with `Identify`: bootstrap, join and the scan for other clusters. So that
//! call fails between a rehearsal and any other node, and each treats the other as unreachable. The rehearsal's node
//! enforces this in both directions, so it also holds for a production that runs an older build.

use leasehold_proto::peer as pb;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Result, Status};

use crate::storage::identity::IdentityFile;

/// What the log and the status of a rehearsal report.
pub(crate) const REHEARSAL_NOTICE: &str = "this cluster is a rehearsal: it has not replaced the cluster of its backup, so \
     both can grant the same lock. Keep applications away from it";

const REHEARSAL_HEADER: &str = "leasehold-rehearsal";

pub(super) fn mark_request(identity: &IdentityFile, metadata: &mut MetadataMap) {
    if identity.is_rehearsal() {
        metadata.insert(REHEARSAL_HEADER, MetadataValue::from_static("true"));
    }
}

/// The requester reports the error after the address of this node.
pub(crate) fn check_request(identity: &IdentityFile, metadata: &MetadataMap) -> Result<()> {
    if identity.is_rehearsal() && !metadata.contains_key(REHEARSAL_HEADER) {
        return Err(Status::failed_precondition(
            "that node belongs to a rehearsal. For a rehearsal, set rehearse-from on all its nodes. Otherwise, remove \
             that setting there, and move its data directory aside",
        ));
    }
    Ok(())
}

pub(super) fn check_response(identity: &IdentityFile, response: &pb::IdentifyResponse) -> Result<()> {
    if identity.is_rehearsal() && !response.is_rehearsal {
        return Err(Status::failed_precondition(
            "that node does not belong to this rehearsal. A rehearsal needs its own peers, each with rehearse-from. For \
             a real restore, remove that setting",
        ));
    }
    Ok(())
}
