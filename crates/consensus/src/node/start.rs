//! Node startup: recovers the stored state and assembles the components.

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use leasehold_platform::net::Listener;
use leasehold_platform::{random, simulation};
use leasehold_state_machine::{LEVEL_RAISE_COUNTERS, set_hash_seed};
use parking_lot::Mutex;
use rand::Rng;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Node, NodeContext, RaftInstance};
use crate::apply::applier::Applier;
use crate::apply::checkpointer::Checkpointer;
use crate::apply::observer::ApplyObserver;
use crate::apply::published::PublishedState;
use crate::apply::recovery::recover;
use crate::apply::snapshots::SnapshotStore;
use crate::cluster::bootstrap::{Bootstrap, MembershipState};
use crate::cluster::changes::MembershipChanger;
use crate::cluster::waiting_nodes::WaitingNodes;
use crate::integrity::driver::Integrity;
use crate::leader::bootstrap_command::BootstrapCommand;
use crate::leader::failover::driver::FailoverDriver;
use crate::leader::failover::monitor::StallMonitor;
use crate::leader::forward::Forwarder;
use crate::leader::leadership::{KnownLeader, Leadership};
use crate::leader::proposer::Proposer;
use crate::leader::read_index::ReadIndexHandle;
use crate::node::disk::DiskSampler;
use crate::node::peer_listener::PeerListener;
use crate::node::peer_queries::QueryHandler;
use crate::options::NodeOptions;
use crate::raft::network::Network;
use crate::raft::{Raft, config};
use crate::storage::data_dir::DataDir;
use crate::storage::identity::IdentityFile;
use crate::storage::init_record::InitRecord;
use crate::storage::{move_aside, past_addresses, stop_marker};
use crate::transport::Transport;
use crate::transport::address_book::AddressBook;
use crate::transport::rehearsal::REHEARSAL_NOTICE;
use crate::types::clock::EARLIEST_VALID_TIME;
use crate::types::timing::AdaptiveTiming;
use crate::types::{StartError, term};

impl Node {
    /// Starts a node that serves its peers on `peer_listener`. Returns once Raft is running. There may be no leader
    /// yet.
    pub async fn start(
        options: NodeOptions,
        peer_listener: impl Into<Listener>,
        observer: Arc<dyn ApplyObserver>,
    ) -> Result<Self, StartError> {
        Self::start_boxed(options, peer_listener.into(), observer).await
    }

    /// Boxed so that the future is compiled only in this crate. An `async fn` is recompiled in every crate that awaits
    /// it, along with everything that it calls, which here includes half of openraft.
    fn start_boxed(
        options: NodeOptions,
        peer_listener: Listener,
        observer: Arc<dyn ApplyObserver>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::start_inner(options, peer_listener, observer))
    }

    async fn start_inner(
        options: NodeOptions,
        peer_listener: Listener,
        observer: Arc<dyn ApplyObserver>,
    ) -> Result<Self, StartError> {
        options.validate()?;
        if !simulation::is_running() {
            // Seed the state's hash tables with a secret. A simulation skips this, because it must be deterministic
            // down to the order of data in memory.
            let mut secret = random::rng();
            set_hash_seed([secret.next_u64(), secret.next_u64()]);
        }
        let data_dir = DataDir::lock(&options.data_dir)?;
        move_aside::move_if_conflicting(&options.data_dir, &options.storage)?;
        stop_marker::check(&options.data_dir)?;
        let mut identity = IdentityFile::open(&options.data_dir, options.node_id)?;
        identity.is_set_to_rehearse = options.rehearse_from.is_some();
        if identity.is_rehearsal() {
            tracing::warn!("{REHEARSAL_NOTICE}");
        }
        let identity = Arc::new(identity);
        let recovered = recover(&data_dir, options.storage.clone(), options.level_max, options.tuning.deferral).await?;
        let init_record = Arc::new(InitRecord::open(&options.data_dir, Arc::clone(&identity))?);
        let (clock, tuning) = (&options.clock, &options.tuning);
        let published =
            PublishedState::new(clock.clone(), recovered.state, tuning.drift_max_ppm, options.level_max, observer);
        let past = past_addresses::read(&options.data_dir);
        let book = AddressBook::new(options.peer_address.clone(), options.peers.clone(), past.addresses);
        options.dialer.hosts().remember(past.hosts);
        let transport = Transport::new(
            Arc::clone(&identity),
            options.dialer.clone(),
            book,
            AdaptiveTiming::default(),
            clock.clone(),
        );
        let snapshots = SnapshotStore::new(data_dir.snapshot_dir(), recovered.snapshot, &published);
        let commit_notices = published.commit_notices(recovered.log.watch_appended_index(), tuning.heartbeat);
        let membership_state = MembershipState::Bootstrapping("this node has not contacted its peers yet".to_owned());
        let instance = RaftInstance::start(NodeContext {
            checkpointer: Checkpointer::new(
                Arc::clone(&published),
                recovered.checkpoint,
                Arc::clone(&snapshots),
                tuning.deferral,
            ),
            network: Network::new(Arc::clone(&transport), Arc::clone(&snapshots), commit_notices),
            leader_log_time: Arc::default(),
            snapshots,
            transport,
            published,
            identity,
            state_ahead: Arc::new(recovered.state_ahead),
            log: recovered.log,
            disk_sampler: DiskSampler::default(),
            membership_state: Arc::new(Mutex::new(membership_state)),
            cluster_size: super::cluster_size::initial_cluster_size(options.cluster_size_file.as_deref()),
            waiting_nodes: WaitingNodes::default(),
            no_quorum_reason: Arc::default(),
            known_leader: KnownLeader::default(),
            init_record,
            peer_listener: PeerListener::default(),
            query_handler: QueryHandler::default(),
            shutdown: CancellationToken::new(),
            stop_reason: watch::Sender::new(None),
            data_dir: Arc::new(data_dir),
            options,
        })
        .await?;
        instance.serve_peers(peer_listener);
        instance.spawn_tasks();
        let node = Self { instance };
        node.spawn_cluster_size_task();
        Ok(node)
    }
}

impl RaftInstance {
    /// Starts openraft under the data directory's current Raft id, along with the components that use it.
    async fn start(context: NodeContext) -> Result<Arc<Self>, StartError> {
        let NodeContext { published, identity, transport, network, .. } = &context;
        let tuning = &context.options.tuning;
        let id = identity.get().node_id;
        let (checkpointer, snapshots) = (Arc::clone(&context.checkpointer), Arc::clone(&context.snapshots));
        let applier = Applier::new(id, Arc::clone(published), checkpointer, snapshots);
        let applier = applier.with_state_ahead(Arc::clone(&context.state_ahead));
        let config = config::build_config(tuning)?;
        let starting = Raft::new(id, config, Arc::clone(network), context.log.clone(), applier);
        let starting = Arc::clone(&transport.timing).scope(starting);
        let starting = term::with_clock(term_clock(Arc::clone(published), Arc::clone(transport)), starting);
        let raft = starting.await.map_err(|error| {
            // openraft applies the entries after the checkpoint during startup. One of them may require a higher
            // format level than this node supports.
            match published.level_guard.first_rejection() {
                Some(rejection) => StartError::UnsupportedLevel(rejection.to_string()),
                None => StartError::Raft(error.to_string()),
            }
        })?;
        let stop = context.shutdown.child_token();
        let known_leader = context.known_leader.clone();
        let leadership = Leadership::start(&raft, published, network, tuning.election_max, known_leader, stop.clone());
        let bootstrap_command = BootstrapCommand::new(&context.options, Arc::clone(&context.init_record));
        let bootstrap = Arc::new(Bootstrap {
            raft: raft.clone(),
            identity: Arc::clone(identity),
            init_record: Arc::clone(&context.init_record),
            transport: Arc::clone(transport),
            options: context.options.clone(),
            bootstrap_command: bootstrap_command.clone(),
            published: Arc::clone(published),
            started_at: context.options.clock.monotonic(),
            membership_state: Arc::clone(&context.membership_state),
        });
        let proposer = Proposer::start(Arc::clone(&leadership), Arc::clone(identity), bootstrap_command, stop.clone());
        let read_index = ReadIndexHandle::start(Arc::clone(&leadership), stop.clone());
        let integrity = Integrity::new(raft.clone(), Arc::clone(published), context.log.clone(), Arc::clone(transport));
        let stalls = StallMonitor::new(Arc::clone(&leadership), context.log.clone());
        let instance = Arc::new(Self {
            failover: FailoverDriver::new(Arc::clone(&stalls), &context.options),
            stalls,
            integrity: Arc::new(integrity),
            forwarder: Forwarder::new(Arc::clone(transport), Arc::clone(published)),
            membership_changer: MembershipChanger::new(Arc::clone(&leadership)),
            raft,
            bootstrap,
            leadership,
            proposer,
            read_index,
            stop,
            tasks: Mutex::default(),
            successor: OnceLock::new(),
            context,
        });
        instance.context.peer_listener.set_service(instance.peer_service());
        Ok(instance)
    }

    /// Restarts openraft after the data directory's Raft id has changed. The directory contains no cluster data at this
    /// point.
    pub(super) async fn restart_with_new_id(&self) -> Result<(), StartError> {
        self.stop.cancel();
        // This fails only if openraft has already stopped.
        let _stopped = self.raft.shutdown().await;
        if self.shutdown.is_cancelled() {
            return Ok(());
        }
        let successor = Self::start(self.context.clone()).await?;
        successor.spawn_tasks();
        // This cannot fail: `successor` is set only here, and a data directory changes its Raft id at most once.
        let _first = self.successor.set(successor);
        Ok(())
    }
}

/// Returns the clock from which the upper bits of terms are derived. It is used only at format level 4 and above, so
/// not before the bootstrap, and not while a cluster of an older level still waits for its raise.
fn term_clock(published: Arc<PublishedState>, transport: Arc<Transport>) -> term::TermClock {
    Arc::new(move |last| {
        let is_enabled = published.current_level() >= LEVEL_RAISE_COUNTERS;
        is_enabled.then(|| transport.peer_clocks.estimate_now(last.max(EARLIEST_VALID_TIME))).flatten()
    })
}
