//! Keeps the readings of the peers' wall clocks current, for `present_time`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;

use crate::apply::applier::Raft;
use crate::apply::shared::Shared;
use crate::membership::current;
use crate::membership::slot::slot_of;
use crate::peers::transport::Transport;

const INTERVAL: Duration = Duration::from_secs(1);

/// Reads all clocks periodically, and whenever readings are invalidated. Never returns.
pub(crate) async fn run(raft: &Raft, shared: &Shared, transport: &Transport) {
    loop {
        read_all(raft, shared, transport).await;
        let _timed_out = tokio::time::timeout(INTERVAL, shared.peer_clocks.invalidated()).await;
    }
}

/// Returns once every peer has responded or failed.
pub(crate) async fn read_all(raft: &Raft, shared: &Shared, transport: &Transport) {
    let is_open = {
        let state = shared.state.read();
        state.cluster().is_some() && state.quiet_left_ms().is_none()
    };
    // During a bootstrap or a restore, the configured peers are not all members yet.
    let mut peers = if is_open { BTreeMap::new() } else { transport.book.listed_addresses().clone() };
    let own = slot_of(*raft.node_id());
    peers.remove(&own);
    let members = current::members(raft).into_iter().filter(|(id, _)| slot_of(*id) != own);
    peers.extend(members.map(|(id, member)| (slot_of(id), transport.book.address(id, &member))));
    let clocks = &shared.peer_clocks;
    clocks.mark_unreachable(|node| !peers.contains_key(&node));
    let reads = peers.iter().map(|(node, address)| async move {
        match transport.identify(address).await {
            Ok(response) if slot_of(response.node_id) == *node && response.unix_ms > 0 => {
                clocks.record(*node, response.unix_ms, &shared.clock);
            }
            _ => clocks.mark_unreachable(|failed| failed == *node),
        }
    });
    join_all(reads).await;
}
