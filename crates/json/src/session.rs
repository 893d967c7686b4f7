//! JSON for sessions and their grants.

use leasehold_proto::v1::SessionInfo;
use serde::Serialize;

use crate::GrantJson;

/// An open session.
#[derive(Debug, Serialize)]
pub struct SessionJson<'a> {
    session: &'a str,
    namespace: &'a str,
    owner: &'a str,
    metadata: &'a str,
    ttl_ms: u64,
    left_ms: u64,
    open_ms: u64,
    grants: Vec<GrantJson<'a>>,
    grant_count: u32,
    wait_count: u32,
}

impl<'a> From<&'a SessionInfo> for SessionJson<'a> {
    fn from(info: &'a SessionInfo) -> Self {
        let &SessionInfo { ttl_ms, left_ms, open_ms, grant_count, wait_count, .. } = info;
        let SessionInfo { session, namespace, owner, metadata, .. } = info;
        let grants = info.grants.iter().map(Into::into).collect();
        Self { session, namespace, owner, metadata, ttl_ms, left_ms, open_ms, grants, grant_count, wait_count }
    }
}
