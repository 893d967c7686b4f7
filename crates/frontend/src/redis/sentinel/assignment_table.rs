//! Records the node to which Sentinel has sent each group of Redis clients.
//!
//! Clients query several nodes, which must agree. Nodes therefore exchange their tables, and keep the newer entry for
//! each group. The table is not in the log, because it must also change while there is no leader. Losing it only moves
//! clients.

/// The messages of `proto/leasehold/peer_queries/redis.proto`, which nodes exchange.
#[allow(unreachable_pub, clippy::all)]
mod messages {
    include!("../../../../proto/src/generated/leasehold.peer_queries.redis.rs");
}

use parking_lot::{Mutex, MutexGuard};
use prost::Message;

pub(super) use self::messages::{Assignment, AssignmentTable};
use crate::calls::context::{CallContext, PeerQueryHandler};

/// The peer query that exchanges tables. Its name is followed by one table, and the response is another.
const QUERY: &[u8] = b"redis-assignments:";

impl AssignmentTable {
    /// Bounds the table to about 11 KB on the wire. It must be the same in all builds.
    pub(super) const GROUP_COUNT: u64 = 1_024;

    pub(super) fn merge(&mut self, other: &Self) {
        for (group, assignment) in other.groups.range(..Self::GROUP_COUNT) {
            let own = self.groups.entry(*group).or_default();
            *own = (*own).max(*assignment);
        }
    }
}

/// This node's table. A node without a Redis port has one too, and passes on what it receives.
#[derive(Default)]
pub(crate) struct Assignments(Mutex<AssignmentTable>);

impl Assignments {
    pub(super) fn table(&self) -> MutexGuard<'_, AssignmentTable> {
        self.0.lock()
    }

    /// Exchanges tables with the other nodes.
    pub(super) async fn exchange(&self, context: &CallContext) {
        let request = [QUERY, &self.table().encode_to_vec()].concat();
        for table in context.query_peers(&request).await.into_values().filter_map(Result::ok) {
            self.table().merge(&table);
        }
    }
}

impl PeerQueryHandler for Assignments {
    fn respond(&self, query: &[u8]) -> Option<Vec<u8>> {
        let other = AssignmentTable::decode(query.strip_prefix(QUERY)?).ok()?;
        let mut table = self.table();
        table.merge(&other);
        Some(table.encode_to_vec())
    }
}
