//! Tracks whether this node is in contact with its cluster. If it is not, the other nodes may continue without it, and
//! its clients should move to them.

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

#[derive(Default)]
pub(crate) struct ClusterConnectivity(Mutex<ConnectivityState>);

#[derive(Default)]
struct ConnectivityState {
    is_disconnected: bool,
    /// Canceled to close the currently open connections.
    disconnect_token: CancellationToken,
}

impl ClusterConnectivity {
    /// Records whether the node is in contact with its cluster, and disconnects its clients if not.
    pub(crate) fn set_connected(&self, is_connected: bool) {
        let mut state = self.0.lock();
        state.is_disconnected = !is_connected;
        if !is_connected {
            std::mem::take(&mut state.disconnect_token).cancel();
        }
    }

    /// Returns the token for a new connection, which is canceled when its client should move to another node. Returns
    /// `None` if contact is already lost.
    pub(super) fn disconnect_token(&self) -> Option<CancellationToken> {
        let state = self.0.lock();
        (!state.is_disconnected).then(|| state.disconnect_token.clone())
    }
}
