//! The node's background tasks.

use std::sync::Arc;

use leasehold_platform::net::Listener;
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::RaftInstance;
use crate::cluster::admission::Admission;
use crate::cluster::bootstrap::{Bootstrap, BootstrapOutcome};
use crate::cluster::grace_period::GracePeriodMonitor;
use crate::cluster::removal_watch::RemovalWatcher;
use crate::cluster::remove::NodeRemover;
use crate::integrity::divergence::DivergenceDetector;
use crate::integrity::foreign_cluster::ForeignClusterDetector;
use crate::integrity::log_conflict::LogConflictDetector;
use crate::integrity::retirement;
use crate::integrity::rollback::RollbackCheck;
use crate::leader::failover::{FailoverHandle, LeaderMonitor};
use crate::leader::priority;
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
        NodeRemover { changes: Arc::clone(&self.membership_changer), transport: Arc::clone(&self.transport) }
    }

    /// Builds the peer service for the current Raft id.
    pub(super) fn peer_service(&self) -> PeerService {
        let monitor = LeaderMonitor {
            raft: self.raft.clone(),
            leadership: Arc::clone(&self.leadership),
            transport: Arc::clone(&self.transport),
            heartbeat_interval: self.options.tuning.heartbeat,
        };
        let admission = Admission {
            changes: Arc::clone(&self.membership_changer),
            published: Arc::clone(&self.published),
            identity: Arc::clone(&self.identity),
            transport: Arc::clone(&self.transport),
        };
        let remover = self.node_remover();
        PeerService {
            raft: self.raft.clone(),
            published: Arc::clone(&self.published),
            identity: Arc::clone(&self.identity),
            leadership: Arc::clone(&self.leadership),
            quorum_checker: Arc::clone(&self.quorum_checker),
            failover: FailoverHandle::start(monitor, self.stop.clone()),
            proposer: self.proposer.clone(),
            admission,
            remover,
            transport: Arc::clone(&self.transport),
            network: Arc::clone(&self.network),
            snapshots: Arc::clone(&self.snapshots),
            snapshot_lock: Arc::default(),
            replaced_reason: self.replaced_reason.clone(),
            log: self.log.clone(),
            rollback_guard: Arc::clone(&self.rollback_guard),
            log_conflicts: LogConflictDetector::new(
                self.raft.clone(),
                Arc::clone(&self.published),
                self.log.clone(),
                Arc::clone(&self.transport),
                self.conflict_reason.clone(),
            ),
            client_address: self.options.client_address.clone(),
            leader_priority: self.options.leader_priority,
            stop: self.stop.clone(),
        }
    }

    /// Spawns the tasks that bootstrap the cluster, track its membership, write checkpoints and snapshots, compact the
    /// log, run the integrity checks, and detect that openraft has stopped.
    pub(super) fn spawn_tasks(self: &Arc<Self>) {
        let links = [self.spawn_prober(), self.spawn_leader_priority_task()];
        let instance = Arc::clone(self);
        let fatal = move |error| instance.stop_with(StopReason::Fatal(error));
        let checkpoints = self.checkpointer.run(self.options.tuning.checkpoint_interval, self.stop.clone(), fatal);

        let bootstrap = Bootstrap {
            raft: self.raft.clone(),
            identity: Arc::clone(&self.identity),
            transport: Arc::clone(&self.transport),
            options: self.options.clone(),
            bootstrap_command: self.bootstrap_command.clone(),
            published: Arc::clone(&self.published),
            started_at: self.options.clock.monotonic(),
            membership_state: Arc::clone(&self.membership_state),
        };
        let instance = Arc::clone(self);
        let bootstrap_task = spawn(async move {
            match bootstrap.run(instance.stop.clone()).await {
                BootstrapOutcome::Member => {}
                BootstrapOutcome::Rejected(reason) => instance.stop_with(reason),
                BootstrapOutcome::RaftIdChanged => {
                    if let Err(error) = Box::pin(instance.restart_with_new_id()).await {
                        instance.stop_with(StopReason::Fatal(error.to_string()));
                    }
                }
            }
        });

        let removal = RemovalWatcher {
            raft: self.raft.clone(),
            leadership: Arc::clone(&self.leadership),
            identity: Arc::clone(&self.identity),
            transport: Arc::clone(&self.transport),
            clock: self.options.clock.clone(),
        };
        let instance = Arc::clone(self);
        let removal_task = spawn(async move {
            if let Some(message) = removal.run(instance.stop.clone()).await {
                instance.stop_with(StopReason::Identity(message));
            }
        });
        let instance = Arc::clone(self);
        let address_search_task = self.spawn_until_stopped(async move {
            instance.transport.address_book.search(|| membership::peers(&instance.raft), &instance.transport).await
        });
        let instance = Arc::clone(self);
        let membership_task = self.spawn_until_stopped(async move { instance.membership_changer.run().await });

        let instance = Arc::clone(self);
        let quorum_loss_task = self.spawn_until_stopped(async move { instance.monitor_quorum_loss().await });

        let instance = Arc::clone(self);
        let raft_exit_task = spawn(async move {
            // All metrics channels close when openraft stops. Watch the server metrics, which rarely change. The full
            // metrics have the reason for the stop, but change with every entry.
            let mut raft = instance.raft.server_metrics();
            loop {
                tokio::select! {
                    biased;
                    () = instance.stop.cancelled() => return,
                    changed = raft.changed() => if changed.is_err() { break },
                }
            }
            let failed = instance.raft.metrics().borrow_watched().running_state.as_ref().err().map(ToString::to_string);
            let fatal =
                || StopReason::Fatal(format!("raft has stopped: {}", failed.as_deref().unwrap_or("it panicked")));
            let level_error = instance
                .published
                .level_guard
                .first_rejection()
                .map(|rejected| StopReason::UnsupportedLevel(rejected.to_string()));
            instance.stop_with(level_error.unwrap_or_else(fatal));
        });

        let instance = Arc::clone(self);
        let snapshot_task = spawn(async move {
            let next_request = || instance.stop.run_until_cancelled(instance.snapshots.requested.notified());
            while next_request().await.is_some() {
                // This fails only if openraft has stopped.
                let _ = instance.raft.trigger().snapshot().await;
            }
        });
        let instance = Arc::clone(self);
        let compaction_task = self.spawn_until_stopped(async move { instance.run_log_compaction().await });
        let grace_period_task = GracePeriodMonitor {
            raft: self.raft.clone(),
            published: Arc::clone(&self.published),
            changes: Arc::clone(&self.membership_changer),
            proposer: self.proposer.clone(),
            transport: Arc::clone(&self.transport),
        };
        let grace_period_task = self.spawn_until_stopped(grace_period_task.run());
        let retirement_task =
            retirement::notify_replaced_clusters(Arc::clone(&self.published), Arc::clone(&self.transport));
        let retirement_task = self.spawn_until_stopped(retirement_task);
        let cluster = [
            bootstrap_task,
            removal_task,
            address_search_task,
            membership_task,
            quorum_loss_task,
            grace_period_task,
            retirement_task,
        ];
        let others = [
            self.spawn_foreign_cluster_detector(),
            self.stop_on_cluster_replaced(),
            self.stop_on_log_conflict(),
            self.spawn_rollback_check(),
        ];
        let data = [checkpoints, raft_exit_task, snapshot_task, compaction_task, self.spawn_divergence_detector()];
        self.tasks.lock().extend(links.into_iter().chain(cluster).chain(others).chain(data));
    }

    /// Spawns a task that is canceled when this instance stops.
    fn spawn_until_stopped(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let stop = self.stop.clone();
        spawn(async move {
            stop.run_until_cancelled(task).await;
        })
    }

    fn spawn_prober(&self) -> JoinHandle<()> {
        let prober = Prober {
            raft: self.raft.clone(),
            published: Arc::clone(&self.published),
            leadership: Arc::clone(&self.leadership),
            transport: Arc::clone(&self.transport),
            tuning: self.options.tuning.clone(),
        };
        self.spawn_until_stopped(async move { prober.run().await })
    }

    fn spawn_leader_priority_task(&self) -> JoinHandle<()> {
        self.spawn_until_stopped(priority::run(Arc::clone(&self.leadership), self.options.leader_priority))
    }

    /// Spawns the task that detects foreign nodes, and any cluster that has replaced this one.
    fn spawn_foreign_cluster_detector(&self) -> JoinHandle<()> {
        let detector = ForeignClusterDetector {
            raft: self.raft.clone(),
            published: Arc::clone(&self.published),
            identity: Arc::clone(&self.identity),
            transport: Arc::clone(&self.transport),
            data_dir: self.options.data_dir.clone(),
            foreign_nodes: Arc::clone(&self.foreign_nodes),
            replaced_reason: self.replaced_reason.clone(),
        };
        self.spawn_until_stopped(detector.run())
    }

    /// Spawns the task that compares state hashes with the peers, and stops this node if it has diverged.
    fn spawn_divergence_detector(self: &Arc<Self>) -> JoinHandle<()> {
        let (raft, published) = (self.raft.clone(), Arc::clone(&self.published));
        let detector =
            DivergenceDetector::new(raft, published, Arc::clone(&self.transport), Arc::clone(&self.divergence_stats));
        let instance = Arc::clone(self);
        spawn(async move {
            let Some(message) = detector.run(instance.stop.clone()).await else { return };
            tracing::error!(node_id = instance.options.node_id, "{message}");
            instance.mark_unusable(StopMarker::Diverged, &message).await;
            instance.stop_with(StopReason::Diverged(message));
        })
    }

    /// Stops this node once another cluster is reported to have replaced this one.
    fn stop_on_cluster_replaced(self: &Arc<Self>) -> JoinHandle<()> {
        self.stop_on_signal(self.replaced_reason.subscribe(), StopMarker::Retired, StopReason::Identity)
    }

    /// Stops this node once the cluster has continued without the latest entries that this node applied.
    fn stop_on_log_conflict(self: &Arc<Self>) -> JoinHandle<()> {
        self.stop_on_signal(self.conflict_reason.subscribe(), StopMarker::LogConflict, StopReason::LogConflict)
    }

    /// Writes a stop marker and stops this node once `cause` is set.
    fn stop_on_signal(
        self: &Arc<Self>,
        mut cause: watch::Receiver<Option<String>>,
        stop_marker: StopMarker,
        reason: fn(String) -> StopReason,
    ) -> JoinHandle<()> {
        let instance = Arc::clone(self);
        spawn(async move {
            let message = match instance.stop.run_until_cancelled(cause.wait_for(Option::is_some)).await {
                Some(Ok(message)) => message.clone().unwrap_or_default(),
                _ => return,
            };
            instance.mark_unusable(stop_marker, &message).await;
            instance.stop_with(reason(message));
        })
    }

    /// Spawns the task that checks whether this node has lost votes or entries that it acknowledged.
    fn spawn_rollback_check(&self) -> JoinHandle<()> {
        let check = RollbackCheck {
            raft: self.raft.clone(),
            log: self.log.clone(),
            leadership: Arc::clone(&self.leadership),
            transport: Arc::clone(&self.transport),
            rollback_guard: Arc::clone(&self.rollback_guard),
        };
        self.spawn_until_stopped(check.run())
    }

    /// Stops serving and writes a stop marker to the data directory. Must be called before the stop reason is
    /// published, because the process may exit as soon as it is.
    async fn mark_unusable(&self, stop_marker: StopMarker, message: &str) {
        self.shutdown.cancel();
        let (data_dir, text) = (self.options.data_dir.clone(), message.to_owned());
        let error = match spawn_blocking(move || stop_marker::write(&data_dir, stop_marker, &text)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        tracing::error!(%error, "failed to mark the data directory as unusable: do not reuse it");
    }
}
