//! How the parts of a node are put together.

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use leasehold_platform::net::Listener;
use leasehold_platform::{random, simulation};
use leasehold_state_machine::{LEVEL_COUNTERS, seed_tables};
use parking_lot::Mutex;
use rand::RngCore;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Common, Node, Parts};
use crate::apply::applier::Applier;
use crate::apply::checkpointer::Checkpointer;
use crate::apply::observer::ApplyObserver;
use crate::apply::published::PublishedState;
use crate::apply::recovery::recover;
use crate::apply::snapshots::Snapshots;
use crate::cluster::bootstrap::Standing;
use crate::cluster::changes::Changes;
use crate::cluster::restore;
use crate::leader::bootstrap_command::Founding;
use crate::leader::forward::Forwarder;
use crate::leader::leadership::{KnownLeader, Leadership};
use crate::leader::proposer::Proposer;
use crate::leader::read_index::ReadIndex;
use crate::node::disk::DiskLooks;
use crate::node::peer_port::PeerPort;
use crate::options::NodeOptions;
use crate::raft::compat::stale_quorum::Quorum;
use crate::raft::network::Network;
use crate::raft::{Raft, config};
use crate::storage::data_dir::DataDir;
use crate::storage::identity::IdentityFile;
use crate::storage::{marker, past_addresses, set_aside};
use crate::transport::Transport;
use crate::transport::address_book::AddressBook;
use crate::types::clock::BUILT_AFTER;
use crate::types::timing::Timing;
use crate::types::{StartError, is_joined, term};

impl Node {
    /// Starts a node that answers its peers on `peer_listener`. Returns once the node takes part in the group. There
    /// may be no leader yet.
    pub async fn start(
        options: NodeOptions,
        peer_listener: impl Into<Listener>,
        observer: Arc<dyn ApplyObserver>,
    ) -> Result<Self, StartError> {
        Self::start_boxed(options, peer_listener.into(), observer).await
    }

    /// Boxed, so that the future is compiled in this crate alone. An `async fn` is compiled again in every crate that
    /// awaits it, with everything that it calls: here half of openraft.
    fn start_boxed(
        options: NodeOptions,
        peer_listener: Listener,
        observer: Arc<dyn ApplyObserver>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::start_on(options, peer_listener, observer))
    }

    async fn start_on(
        options: NodeOptions,
        peer_listener: Listener,
        observer: Arc<dyn ApplyObserver>,
    ) -> Result<Self, StartError> {
        options.validate()?;
        if !simulation::is_running() {
            // The hashes of the tables are a secret, except in a simulation: that must go the same way every time, down
            // to the order of what lies in memory.
            let mut secret = random::rng();
            seed_tables([secret.next_u64(), secret.next_u64()]);
        }
        let data_dir = DataDir::lock(&options.data_dir)?;
        set_aside::if_outrun(&options.data_dir, &options.storage)?;
        marker::check(&options.data_dir)?;
        let identity = Arc::new(IdentityFile::open(&options.data_dir, options.node_id)?);
        let found = recover(&data_dir, options.storage.clone(), options.level_max).await?;
        if let Some(anew) = &options.anew {
            restore::check_folder(anew, &options.data_dir, &identity, &found.state)?;
            if !is_joined(identity.get().node_id) {
                identity.intend();
            }
        }
        let clock = options.clock.clone();
        let published =
            PublishedState::new(clock, found.state, options.tuning.drift_max_ppm, options.level_max, observer);
        let past = past_addresses::read(&options.data_dir);
        let book = AddressBook::new(options.peer_address.clone(), options.peers.clone(), past.addresses);
        options.dialer.hosts().remember(past.hosts);
        let transport = Transport::new(
            Arc::clone(&identity),
            options.dialer.clone(),
            book,
            Timing::default(),
            options.clock.clone(),
        );
        let snapshots = Snapshots::new(data_dir.snapshots(), found.snapshot, &published);
        let awaited = published.awaited.clone();
        let parts = Parts::assemble(Common {
            checkpointer: Checkpointer::new(Arc::clone(&published), found.checkpoint, Arc::clone(&snapshots)),
            network: Network::new(Arc::clone(&transport), Arc::clone(&snapshots), awaited, options.tuning.heartbeat),
            reported_time: Arc::default(),
            snapshots,
            transport,
            published,
            identity,
            head_start: Arc::new(found.head_start),
            log: found.log,
            disk: DiskLooks::default(),
            comparisons: Arc::default(),
            standing: Arc::new(Mutex::new(Standing::Founding("this node has not contacted its peers yet".to_owned()))),
            strangers: Arc::default(),
            silence: Arc::default(),
            known_leader: KnownLeader::default(),
            founding: Founding::new(options.anew.clone(), options.tuning.drift_max_ppm),
            retired: watch::Sender::new(None),
            outrun: watch::Sender::new(None),
            debt: Arc::default(),
            peer_port: PeerPort::default(),
            life: CancellationToken::new(),
            stopped: watch::Sender::new(None),
            data_dir: Arc::new(data_dir),
            options,
        })
        .await?;
        parts.serve_peers(peer_listener);
        parts.watch_over();
        let node = Self { parts };
        node.shorten_quiet();
        Ok(node)
    }
}

impl Parts {
    /// Starts openraft under the Raft id that the data folder has now, and everything that uses it.
    async fn assemble(common: Common) -> Result<Arc<Self>, StartError> {
        let Common { published, identity, transport, network, .. } = &common;
        let tuning = &common.options.tuning;
        let id = identity.get().node_id;
        let (checkpointer, snapshots) = (Arc::clone(&common.checkpointer), Arc::clone(&common.snapshots));
        let applier = Applier::new(id, Arc::clone(published), checkpointer, snapshots);
        let applier = applier.with_head_start(Arc::clone(&common.head_start));
        let config = config::config(tuning)?;
        let starting = Raft::new(id, config, Arc::clone(network), common.log.clone(), applier);
        let starting = Arc::clone(&transport.timing).scope(starting);
        let raft = term::with_clock(election_clock(Arc::clone(published), Arc::clone(transport)), starting)
            .await
            .map_err(|error| {
                // openraft applies the entries after the checkpoint here. One of them may need a higher level than this
                // node supports.
                let above = published.level.refused().map(|refused| StartError::Level(refused.to_string()));
                above.unwrap_or_else(|| StartError::Raft(error.to_string()))
            })?;
        let stop = common.life.child_token();
        let leadership = Leadership::start(
            raft.clone(),
            Arc::clone(published),
            Arc::clone(network),
            tuning.election_max,
            common.known_leader.clone(),
            stop.clone(),
        );
        let founding = common.founding.clone();
        let proposer = Proposer::start(Arc::clone(&leadership), Arc::clone(identity), founding, stop.clone());
        let quorum = Arc::new(Quorum::new(raft.clone(), Arc::clone(network)));
        let read_index = ReadIndex::start(
            raft.clone(),
            Arc::clone(published),
            Arc::clone(&leadership),
            Arc::clone(transport),
            Arc::clone(&quorum),
            stop.clone(),
        );
        let parts = Arc::new(Self {
            forwarder: Forwarder::new(Arc::clone(transport)),
            changes: Changes::new(raft.clone(), published.clock.clone(), Arc::clone(&leadership)),
            raft,
            leadership,
            quorum,
            proposer,
            read_index,
            stop,
            tasks: Mutex::default(),
            successor: OnceLock::new(),
            common,
        });
        parts.common.peer_port.answer_by(parts.peer_service());
        Ok(parts)
    }

    /// Starts openraft anew, after the data folder took another Raft id. The folder has nothing of a cluster yet.
    pub(super) async fn succeed(&self) -> Result<(), StartError> {
        self.stop.cancel();
        // This fails only if openraft has stopped already.
        let _stopped = self.raft.shutdown().await;
        if self.life.is_cancelled() {
            return Ok(());
        }
        let successor = Self::assemble(self.common.clone()).await?;
        successor.watch_over();
        // This is the only place that sets it, and it runs once: a joined folder keeps its id.
        let _first = self.successor.set(successor);
        Ok(())
    }
}

/// The clock from which terms are derived. It applies from format level 4 on, because older builds show the whole term to
/// users.
fn election_clock(published: Arc<PublishedState>, transport: Arc<Transport>) -> term::Present {
    Arc::new(move |last| {
        let applies = published.level_in_force() >= LEVEL_COUNTERS;
        applies.then(|| transport.clocks.present(last.max(BUILT_AFTER))).flatten()
    })
}
