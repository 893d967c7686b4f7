//! Converts session views to protobuf messages.

use leasehold_proto::v1;
use leasehold_state_machine::SessionView;

use super::{grant, saturating_u32};

pub(crate) fn session_info(view: SessionView) -> v1::SessionInfo {
    v1::SessionInfo {
        session: view.session.to_string(),
        namespace: view.namespace,
        owner: view.owner,
        metadata: view.metadata,
        ttl_ms: view.ttl_ms,
        left_ms: view.left_ms,
        open_ms: view.open_ms,
        grant_count: saturating_u32(view.grant_count),
        grants: view.grants.into_iter().map(|lock| grant(lock.name, lock.mode, lock.token)).collect(),
        wait_count: saturating_u32(view.wait_count),
        forced: view.forced,
    }
}
