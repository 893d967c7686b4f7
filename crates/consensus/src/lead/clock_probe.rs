//! Reads the peers' wall clocks on demand, for `present_time`. The periodic readings come from `peers::probe`.

use futures_util::future::join_all;

use crate::apply::applier::Raft;
use crate::apply::shared::Shared;
use crate::peers::probe;
use crate::peers::transport::Transport;

/// Returns once every peer has responded or failed.
pub(crate) async fn read_all(raft: &Raft, shared: &Shared, transport: &Transport) {
    let peers = probe::targets(raft, shared, transport);
    let reads = peers.iter().map(|(id, address)| async move {
        probe::record_clock(shared, *id, transport.identify(address).await.ok().as_ref());
    });
    join_all(reads).await;
}
