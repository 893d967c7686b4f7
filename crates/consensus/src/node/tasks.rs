//! The tasks that run for as long as a node does.

use std::sync::Arc;

use leasehold_platform::net::Listener;
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::Parts;
use crate::cluster::admission::Admission;
use crate::cluster::bootstrap::{End, Formation};
use crate::cluster::opening::Opening;
use crate::cluster::removal_watch::Removal;
use crate::cluster::remove::Departure;
use crate::integrity::divergence::Detector;
use crate::integrity::foreign_cluster::Lookout;
use crate::integrity::log_conflict::Contradictions;
use crate::integrity::retirement;
use crate::integrity::rollback::Recall;
use crate::leader::failover::{LeaderLoss, Watch};
use crate::leader::priority;
use crate::leader::probe::Prober;
use crate::node::peer_service::PeerService;
use crate::raft::membership;
use crate::storage::marker::{self, Mark};
use crate::types::StopReason;
use crate::types::runtime::{spawn, spawn_blocking};

impl Parts {
    /// Answers peers for as long as the node runs.
    pub(super) fn serve_peers(self: &Arc<Self>, listener: Listener) {
        let parts = Arc::downgrade(self);
        let serving = self.peer_port.clone().serve(listener, self.life.clone());
        spawn(async move {
            if let Err(error) = serving.await
                && let Some(parts) = parts.upgrade()
            {
                parts.stop_with(StopReason::Fatal(format!("the peer server stopped: {error}")));
            }
        });
    }

    pub(super) fn departure(&self) -> Departure {
        Departure { changes: Arc::clone(&self.changes), transport: Arc::clone(&self.transport) }
    }

    /// What answers peers under the present Raft id.
    pub(super) fn peer_service(&self) -> PeerService {
        let watch = Watch {
            raft: self.raft.clone(),
            leadership: Arc::clone(&self.leadership),
            transport: Arc::clone(&self.transport),
            heartbeat: self.options.tuning.heartbeat,
        };
        let admission = Admission {
            changes: Arc::clone(&self.changes),
            published: Arc::clone(&self.published),
            identity: Arc::clone(&self.identity),
            transport: Arc::clone(&self.transport),
        };
        let departure = self.departure();
        PeerService {
            raft: self.raft.clone(),
            published: Arc::clone(&self.published),
            identity: Arc::clone(&self.identity),
            leadership: Arc::clone(&self.leadership),
            quorum: Arc::clone(&self.quorum),
            leader_loss: LeaderLoss::start(watch, self.stop.clone()),
            proposer: self.proposer.clone(),
            admission,
            departure,
            transport: Arc::clone(&self.transport),
            network: Arc::clone(&self.network),
            snapshots: Arc::clone(&self.snapshots),
            receiving: Arc::default(),
            retired: self.retired.clone(),
            log: self.log.clone(),
            debt: Arc::clone(&self.debt),
            contradictions: Contradictions::new(
                self.raft.clone(),
                Arc::clone(&self.published),
                self.log.clone(),
                Arc::clone(&self.transport),
                self.outrun.clone(),
            ),
            client_address: self.options.client_address.clone(),
            leader_priority: self.options.leader_priority,
            stop: self.stop.clone(),
        }
    }

    /// Starts the tasks that find the cluster and its changes, write checkpoints and snapshots, bound the log, compare
    /// tables, and notice when openraft has stopped.
    pub(super) fn watch_over(self: &Arc<Self>) {
        let links = [self.probe_peers(), self.follow_leader_priorities()];
        let parts = Arc::clone(self);
        let fatal = move |error| parts.stop_with(StopReason::Fatal(error));
        let checkpoints = self.checkpointer.run(self.options.tuning.checkpoint_interval, self.stop.clone(), fatal);

        let formation = Formation {
            raft: self.raft.clone(),
            identity: Arc::clone(&self.identity),
            transport: Arc::clone(&self.transport),
            options: self.options.clone(),
            founding: self.founding.clone(),
            published: Arc::clone(&self.published),
            since: self.options.clock.monotonic(),
            standing: Arc::clone(&self.standing),
        };
        let parts = Arc::clone(self);
        let forming = spawn(async move {
            match formation.run(parts.stop.clone()).await {
                End::Member => {}
                End::Refused(reason) => parts.stop_with(reason),
                End::OtherId => {
                    if let Err(error) = Box::pin(parts.succeed()).await {
                        parts.stop_with(StopReason::Fatal(error.to_string()));
                    }
                }
            }
        });

        let removal = Removal {
            raft: self.raft.clone(),
            leadership: Arc::clone(&self.leadership),
            identity: Arc::clone(&self.identity),
            transport: Arc::clone(&self.transport),
            clock: self.options.clock.clone(),
        };
        let parts = Arc::clone(self);
        let noticing = spawn(async move {
            if let Some(why) = removal.run(parts.stop.clone()).await {
                parts.stop_with(StopReason::Identity(why));
            }
        });
        let parts = Arc::clone(self);
        let searching = self.spawn_until_stopped(async move {
            parts.transport.book.search(|| membership::peers(&parts.raft), &parts.transport).await
        });
        let parts = Arc::clone(self);
        let tending = self.spawn_until_stopped(async move { parts.changes.tend().await });

        let parts = Arc::clone(self);
        let explaining = self.spawn_until_stopped(async move { parts.note_silence().await });

        let parts = Arc::clone(self);
        let watching = spawn(async move {
            // These metrics end with openraft, as all do, and they change seldom. Those that tell why it stopped change
            // with every entry.
            let mut raft = parts.raft.server_metrics();
            loop {
                tokio::select! {
                    biased;
                    () = parts.stop.cancelled() => return,
                    changed = raft.changed() => if changed.is_err() { break },
                }
            }
            let failed = parts.raft.metrics().borrow_watched().running_state.as_ref().err().map(ToString::to_string);
            let fatal =
                || StopReason::Fatal(format!("raft has stopped: {}", failed.as_deref().unwrap_or("it panicked")));
            let above = parts.published.level.refused().map(|refused| StopReason::Level(refused.to_string()));
            parts.stop_with(above.unwrap_or_else(fatal));
        });

        let parts = Arc::clone(self);
        let renewing = spawn(async move {
            let wanted = || parts.stop.run_until_cancelled(parts.snapshots.wanted.notified());
            while wanted().await.is_some() {
                // This fails only once openraft has stopped.
                let _ = parts.raft.trigger().snapshot().await;
            }
        });
        let parts = Arc::clone(self);
        let shortening = self.spawn_until_stopped(async move { parts.bound_log().await });
        let opening = Opening {
            raft: self.raft.clone(),
            published: Arc::clone(&self.published),
            changes: Arc::clone(&self.changes),
            proposer: self.proposer.clone(),
            transport: Arc::clone(&self.transport),
        };
        let opening = self.spawn_until_stopped(opening.run());
        let telling = retirement::tell(Arc::clone(&self.published), Arc::clone(&self.transport));
        let telling = self.spawn_until_stopped(telling);
        let cluster = [forming, noticing, searching, tending, explaining, opening, telling];
        let others = [self.look_for_strangers(), self.heed_successor(), self.heed_majority(), self.recall()];
        let data = [checkpoints, watching, renewing, shortening, self.compare_states()];
        self.tasks.lock().extend(links.into_iter().chain(cluster).chain(others).chain(data));
    }

    /// Spawns a task that is cancelled when these parts stop.
    fn spawn_until_stopped(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let stop = self.stop.clone();
        spawn(async move {
            stop.run_until_cancelled(task).await;
        })
    }

    fn probe_peers(&self) -> JoinHandle<()> {
        let prober = Prober {
            raft: self.raft.clone(),
            published: Arc::clone(&self.published),
            leadership: Arc::clone(&self.leadership),
            transport: Arc::clone(&self.transport),
            tuning: self.options.tuning.clone(),
        };
        self.spawn_until_stopped(async move { prober.run().await })
    }

    fn follow_leader_priorities(&self) -> JoinHandle<()> {
        self.spawn_until_stopped(priority::run(Arc::clone(&self.leadership), self.options.leader_priority))
    }

    /// Finds nodes of other clusters where this one is expected, or the cluster that took its place.
    fn look_for_strangers(&self) -> JoinHandle<()> {
        let lookout = Lookout {
            raft: self.raft.clone(),
            published: Arc::clone(&self.published),
            identity: Arc::clone(&self.identity),
            transport: Arc::clone(&self.transport),
            data_dir: self.options.data_dir.clone(),
            strangers: Arc::clone(&self.strangers),
            retired: self.retired.clone(),
        };
        self.spawn_until_stopped(lookout.run())
    }

    /// Compares the tables of this node with those of its peers, and stops this node if its own are wrong.
    fn compare_states(self: &Arc<Self>) -> JoinHandle<()> {
        let (raft, published) = (self.raft.clone(), Arc::clone(&self.published));
        let detector = Detector::new(raft, published, Arc::clone(&self.transport), Arc::clone(&self.comparisons));
        let parts = Arc::clone(self);
        spawn(async move {
            let Some(why) = detector.run(parts.stop.clone()).await else { return };
            tracing::error!(node_id = parts.options.node_id, "{why}");
            parts.give_up(Mark::Diverged, &why).await;
            parts.stop_with(StopReason::Diverged(why));
        })
    }

    /// Stops this node once a node of another cluster says that it took the place of this one's.
    fn heed_successor(self: &Arc<Self>) -> JoinHandle<()> {
        self.heed(self.retired.subscribe(), Mark::Retired, StopReason::Identity)
    }

    /// Stops this node once the cluster has gone on without the last entries that it has applied.
    fn heed_majority(self: &Arc<Self>) -> JoinHandle<()> {
        self.heed(self.outrun.subscribe(), Mark::Outrun, StopReason::Outrun)
    }

    /// Marks the data folder and stops this node once `cause` is set.
    fn heed(
        self: &Arc<Self>,
        mut cause: watch::Receiver<Option<String>>,
        mark: Mark,
        reason: fn(String) -> StopReason,
    ) -> JoinHandle<()> {
        let parts = Arc::clone(self);
        spawn(async move {
            let why = match parts.stop.run_until_cancelled(cause.wait_for(Option::is_some)).await {
                Some(Ok(why)) => why.clone().unwrap_or_default(),
                _ => return,
            };
            parts.give_up(mark, &why).await;
            parts.stop_with(reason(why));
        })
    }

    /// Finds out whether this node has forgotten what it promised to others.
    fn recall(&self) -> JoinHandle<()> {
        let recall = Recall {
            raft: self.raft.clone(),
            log: self.log.clone(),
            leadership: Arc::clone(&self.leadership),
            transport: Arc::clone(&self.transport),
            debt: Arc::clone(&self.debt),
        };
        self.spawn_until_stopped(recall.run())
    }

    /// Marks the data folder. This node answers nothing from here on. The process may end as soon as it hears the
    /// reason, so the mark comes before that.
    async fn give_up(&self, mark: Mark, why: &str) {
        self.life.cancel();
        let (data_dir, text) = (self.options.data_dir.clone(), why.to_owned());
        let error = match spawn_blocking(move || marker::leave(&data_dir, mark, &text)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        tracing::error!(%error, "failed to mark the data directory as unusable: do not reuse it");
    }
}
