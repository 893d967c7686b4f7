//! The node's background tasks.

use std::sync::Arc;

use futures_util::FutureExt as _;
use leasehold_platform::net::Listener;
use openraft::async_runtime::WatchReceiver as _;

use super::{Node, RaftInstance};
use crate::cluster::admission::Admission;
use crate::cluster::bootstrap::BootstrapOutcome;
use crate::cluster::grace_period::GracePeriodMonitor;
use crate::cluster::removal_watch::RemovalWatcher;
use crate::cluster::remove::NodeRemover;
use crate::cluster::retirement::notify_replaced_clusters;
use crate::cluster::{stale_peers, waiting_nodes};
use crate::leader::failover::echo;
use crate::leader::probe::Prober;
use crate::node::peer_service::PeerService;
use crate::raft::membership;
use crate::storage::stop_marker::{self, StopMarker};
use crate::types::StopReason;
use crate::types::runtime::{spawn, spawn_blocking};

impl RaftInstance {
    /// Serves peer requests until the node stops.
    pub(super) fn serve_peers(self: &Arc<Self>, listener: Listener) {
        let instance = Arc::downgrade(self);
        let serving = self.peer_listener.clone().serve(listener, self.shutdown.clone());
        spawn(async move {
            if let Err(error) = serving.await
                && let Some(instance) = instance.upgrade()
            {
                instance.stop_with(StopReason::Fatal(format!("the peer server stopped: {error}")));
            }
        });
    }

    pub(super) fn node_remover(&self) -> NodeRemover {
        let (changer, stalls) = (Arc::clone(&self.membership_changer), Arc::clone(&self.stalls));
        NodeRemover { changer, stalls, transport: Arc::clone(&self.transport) }
    }

    /// Builds the peer service for the current Raft id.
    pub(super) fn peer_service(&self) -> PeerService {
        let admission = Admission {
            changer: Arc::clone(&self.membership_changer),
            published: Arc::clone(&self.published),
            identity: Arc::clone(&self.identity),
            transport: Arc::clone(&self.transport),
            cluster_size: Arc::clone(&self.cluster_size),
        };
        let remover = self.node_remover();
        PeerService {
            raft: self.raft.clone(),
            published: Arc::clone(&self.published),
            identity: Arc::clone(&self.identity),
            leadership: Arc::clone(&self.leadership),
            failover: Arc::clone(&self.failover),
            stalls: Arc::clone(&self.stalls),
            proposer: self.proposer.clone(),
            admission,
            remover,
            waiting_nodes: self.waiting_nodes.clone(),
            transport: Arc::clone(&self.transport),
            network: Arc::clone(&self.network),
            snapshots: Arc::clone(&self.snapshots),
            snapshot_lock: Arc::default(),
            query_handler: self.query_handler.clone(),
            log: self.log.clone(),
            integrity: Arc::clone(&self.integrity),
            client_address: self.options.client_address.clone(),
            leader_priority: self.options.leader_priority,
            bootstrap: Arc::clone(&self.bootstrap),
            stop: self.stop.clone(),
        }
    }

    /// Spawns the tasks that bootstrap the cluster, track its membership, write checkpoints and snapshots, compact the
    /// log, run the integrity checks, and detect that openraft has stopped.
    pub(super) fn spawn_tasks(self: &Arc<Self>) {
        self.spawn_until_stopped(|node| async move {
            let (raft, leadership, tuning) =
                (node.raft.clone(), Arc::clone(&node.leadership), node.options.tuning.clone());
            let (published, transport) = (Arc::clone(&node.published), Arc::clone(&node.transport));
            Prober { raft, published, leadership, transport, tuning }.run().await;
        });
        self.spawn_until_stopped(|node| async move { echo::run(&node.stalls).await });
        self.spawn_until_stopped(|node| async move { node.stop_with(node.test_idle_disk().await) });
        self.spawn_until_stopped(|node| async move { node.check_writability().await });
        self.spawn_until_stopped(|node| async move {
            node.stop_with(node.failover.run(&node.forwarder).await);
        });
        let node = Arc::clone(self);
        let fatal = move |error| node.stop_with(StopReason::Fatal(error));
        let checkpoints = self.checkpointer.run(self.options.tuning.checkpoint_interval, self.stop.clone(), fatal);
        self.tasks.lock().push(checkpoints);
        self.spawn(Self::bootstrap);
        self.spawn_until_stopped(|node| async move { node.remove_init_record().await });
        self.spawn_until_stopped(|node| async move {
            waiting_nodes::report_until_member(&node.options, &node.membership_state, &node.transport).await;
        });
        self.spawn_until_stopped(|node| async move {
            stale_peers::log_stale_peers(&node.leadership, &node.transport.address_book.configured_nodes()).await;
        });
        self.spawn_until_stopped(Self::stop_on_removal);
        self.spawn_until_stopped(|instance| Node { instance }.raise_to_serving_level());
        self.spawn_until_stopped(|node| async move {
            node.transport.address_book.run_discovery(|| membership::peers(&node.raft), &node.transport).await;
        });
        self.spawn_until_stopped(|node| async move {
            membership::on_change(&node.raft, || node.transport.address_book.record_membership_change()).await;
        });
        self.spawn_until_stopped(|node| async move { node.membership_changer.run().await });
        self.spawn_until_stopped(|node| async move { node.monitor_quorum_loss().await });
        self.spawn(Self::stop_on_raft_exit);
        self.spawn_until_stopped(|node| async move {
            loop {
                node.snapshots.build_request.notified().await;
                // This fails only if openraft has stopped.
                let _ = node.raft.trigger().snapshot().await;
            }
        });
        self.spawn_until_stopped(|node| async move { node.run_log_compaction().await });
        self.spawn_until_stopped(|node| {
            let (raft, changer, proposer) =
                (node.raft.clone(), Arc::clone(&node.membership_changer), node.proposer.clone());
            let (published, transport) = (Arc::clone(&node.published), Arc::clone(&node.transport));
            GracePeriodMonitor { raft, published, changer, proposer, transport }.run()
        });
        self.spawn_until_stopped(|node| {
            notify_replaced_clusters(Arc::clone(&node.published), Arc::clone(&node.transport))
        });
        self.spawn_until_stopped(|node| async move {
            node.integrity.scan_peers(&node.identity, &node.options.data_dir).await
        });
        self.spawn_until_stopped(|node| async move { node.integrity.check_rollback(&node.leadership).await });
        self.spawn_until_stopped(|node| async move { node.integrity.compare_hashes().await });
        self.spawn(Self::stop_on_failed_check);
    }

    /// Spawns a task that shutdown waits for.
    fn spawn<F: Future<Output = ()> + Send + 'static>(self: &Arc<Self>, task: impl FnOnce(Arc<Self>) -> F) {
        let task = spawn(task(Arc::clone(self)));
        self.tasks.lock().push(task);
    }

    /// Spawns a task that is canceled when this instance stops.
    fn spawn_until_stopped<F: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        task: impl FnOnce(Arc<Self>) -> F,
    ) {
        self.spawn(|node| node.stop.clone().run_until_cancelled_owned(task(node)).map(drop));
    }

    async fn bootstrap(self: Arc<Self>) {
        match self.bootstrap.run(self.stop.clone()).await {
            BootstrapOutcome::Member => {}
            BootstrapOutcome::Rejected(reason) => self.stop_with(reason),
            BootstrapOutcome::RaftIdChanged => {
                if let Err(error) = Box::pin(self.restart_with_new_id()).await {
                    self.stop_with(StopReason::Fatal(error.to_string()));
                }
            }
        }
    }

    async fn stop_on_removal(self: Arc<Self>) {
        let (raft, leadership, clock) = (self.raft.clone(), Arc::clone(&self.leadership), self.options.clock.clone());
        let (identity, transport) = (Arc::clone(&self.identity), Arc::clone(&self.transport));
        self.stop_with(StopReason::Identity(
            RemovalWatcher { raft, leadership, identity, transport, clock }.run().await,
        ));
    }

    async fn stop_on_raft_exit(self: Arc<Self>) {
        // The full metrics have the reason for the stop, but change with every entry.
        let mut changes = self.leadership.server_changes();
        loop {
            tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                changed = changes.changed() => if changed.is_err() { break },
            }
        }
        let error = self.raft.metrics().borrow_watched().running_state.as_ref().err().map(ToString::to_string);
        self.stop_with(match self.published.level_guard.first_rejection() {
            Some(rejection) => StopReason::UnsupportedLevel(rejection.to_string()),
            None => StopReason::Fatal(format!("raft has stopped: {}", error.as_deref().unwrap_or("it panicked"))),
        });
    }

    /// Waits for an integrity check to fail, then stops serving and writes a stop marker to the data directory. The
    /// stop reason is published last, because the process may exit as soon as it sees one.
    async fn stop_on_failed_check(self: Arc<Self>) {
        let Some((marker, message)) = self.stop.run_until_cancelled(self.integrity.stop_cause.wait()).await.cloned()
        else {
            return;
        };
        if marker == StopMarker::Diverged {
            tracing::error!(node_id = self.options.node_id, "{message}");
        }
        self.shutdown.cancel();
        let (data_dir, text) = (self.options.data_dir.clone(), message.clone());
        let written =
            spawn_blocking(move || stop_marker::write(&data_dir, marker, &text).map_err(|error| error.to_string()));
        if let Err(error) = written.await.unwrap_or_else(|error| Err(error.to_string())) {
            tracing::error!(%error, "failed to mark the data directory as unusable: do not reuse it");
        }
        self.stop_with(match marker {
            StopMarker::Diverged => StopReason::Diverged(message),
            StopMarker::Retired => StopReason::Identity(message),
            StopMarker::LogConflict => StopReason::LogConflict(message),
        });
    }
}
