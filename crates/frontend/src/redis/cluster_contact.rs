//! Whether this node is in touch with its cluster. If not, others may go on without it, and its clients should go to
//! them.

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

#[derive(Default)]
pub(crate) struct ClusterContact(Mutex<ContactState>);

#[derive(Default)]
struct ContactState {
    is_lost: bool,
    /// Ends the connections that are open now.
    disconnect: CancellationToken,
}

impl ClusterContact {
    /// Notes whether the node is in touch. If not, its clients are sent away.
    pub(crate) fn set_connected(&self, is_connected: bool) {
        let mut state = self.0.lock();
        state.is_lost = !is_connected;
        if !is_connected {
            std::mem::take(&mut state.disconnect).cancel();
        }
    }

    /// Cancelled when the client of a new connection should go to another node. None: it should do so now.
    pub(super) fn disconnect_token(&self) -> Option<CancellationToken> {
        let state = self.0.lock();
        (!state.is_lost).then(|| state.disconnect.clone())
    }
}
