//! The node's entry points for `cluster init`, which `cluster::init` implements.

use tokio::time::Instant;

use super::{Node, RaftInstance};
use crate::cluster::bootstrap::MembershipState;
use crate::cluster::init::InitError;
use crate::storage::init_record::InitOutcome;
use crate::storage::restore_options::RestoreOptions;

impl Node {
    /// Forms a cluster from this node and its peers, if all of them are empty. With `restore`, the cluster replaces a
    /// lost one. Can be called on any node, concurrently and repeatedly.
    pub async fn init(&self, restore: Option<RestoreOptions>, deadline: Instant) -> Result<InitOutcome, InitError> {
        let instance = self.instance();
        let unavailable = |reason: &str| Err(InitError::Unavailable(reason.to_owned()));
        tokio::select! {
            biased;
            outcome = Box::pin(instance.bootstrap.init(restore.as_ref())) => outcome,
            () = tokio::time::sleep_until(deadline) => unavailable("timed out waiting for the cluster to form"),
            // Not `stop`: a node that has forwarded a restore replaces its instance to join the new cluster, and may do
            // so before the response arrives. The caller's retry would then report that nothing was changed.
            () = instance.shutdown.cancelled() => unavailable("this node is stopping"),
        }
    }

    /// Returns whether the data directory belongs to a cluster, even if none of its entries is applied yet.
    #[must_use]
    pub fn has_cluster(&self) -> bool {
        self.instance().identity.get().cluster.is_some()
    }

    /// Returns what to run if this node is empty, has found no cluster, and will not form one by itself.
    #[must_use]
    pub fn awaiting_init_reason(&self) -> Option<String> {
        self.instance().awaiting_init_reason()
    }
}

impl RaftInstance {
    /// Returns the state of the bootstrap task. That task notices only in its next round that a cluster was formed with
    /// this node, and the node must not advise an init in the meantime.
    pub(super) fn current_membership_state(&self) -> MembershipState {
        let (state, own) = (self.membership_state.lock().clone(), self.identity.get());
        match state {
            MembershipState::AwaitingInit(_) if own.cluster.is_some() && !own.node_id.is_joined() => {
                MembershipState::Member
            }
            state => state,
        }
    }

    pub(super) fn awaiting_init_reason(&self) -> Option<String> {
        let MembershipState::AwaitingInit(reason) = self.current_membership_state() else { return None };
        Some(reason)
    }

    /// Deletes the record of an init, and with it the copy of the backup, once the first entry is applied.
    pub(super) async fn remove_init_record(&self) {
        let mut applied = self.published.watch_applied_index();
        if applied.wait_for(|_| self.published.state.read().cluster().is_some()).await.is_ok() {
            self.init_record.remove();
        }
    }
}
