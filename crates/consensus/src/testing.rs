//! Test helpers that run a real single-node cluster.

pub(crate) mod follower;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use leasehold_platform::net::Dialer;
use leasehold_state_machine::{Event, LEVEL_MAX, StateMachine};
use parking_lot::Mutex;
use tokio::net::TcpListener;

use crate::apply::observer::ApplyObserver;
pub(crate) use crate::node::Node;
use crate::options::{NodeOptions, Tuning};
use crate::storage::Storage;
use crate::storage::identity::IdentityFile;
use crate::types::Member;
use crate::types::clock::{Clock, TimeSource};

pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct NoopObserver;

impl ApplyObserver for NoopObserver {
    fn on_applied(&self, _: Vec<Event>, _: &StateMachine) {}
    fn reset(&self, _: &StateMachine) {}
}

/// A time source that changes only when the test changes it. Both readings start at zero.
#[derive(Default)]
pub(crate) struct ManualTime {
    monotonic: Mutex<Duration>,
    unix_time: Mutex<Duration>,
}

impl ManualTime {
    /// Advances both readings.
    pub(crate) fn advance(&self, duration: Duration) {
        *self.monotonic.lock() += duration;
        *self.unix_time.lock() += duration;
    }

    /// Steps the wall clock and leaves the monotonic reading unchanged.
    pub(crate) fn set_unix_time(&self, time: Duration) {
        *self.unix_time.lock() = time;
    }
}

impl TimeSource for ManualTime {
    fn monotonic(&self) -> Duration {
        *self.monotonic.lock()
    }

    fn unix_time(&self) -> Duration {
        *self.unix_time.lock()
    }
}

/// Starts node 1 in `data_dir` and waits for the bootstrap. Returns the node and its membership record.
pub(crate) async fn start_node(data_dir: &Path) -> (Node, Member) {
    start_node_with(data_dir, Tuning::default(), Storage::on_disk()).await
}

pub(crate) async fn start_node_with(data_dir: &Path, tuning: Tuning, storage: Storage) -> (Node, Member) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let incarnation = IdentityFile::open(data_dir, 1).unwrap().get().incarnation;
    let options = NodeOptions {
        node_id: 1,
        data_dir: data_dir.to_path_buf(),
        peer_address: address.clone(),
        client_address: String::new(),
        peers: BTreeMap::from([(1, address.clone())]),
        bootstrap: true,
        join: false,
        level_max: LEVEL_MAX,
        rehearse_from: None,
        bootstrap_requires_tokens: false,
        cluster_size_file: None,
        leader_priority: 0,
        tuning,
        clock: Clock::system(),
        storage,
        dialer: Dialer::tcp(),
    };
    let node = Node::start(options, listener, Arc::new(NoopObserver)).await.unwrap();
    let mut ready = node.watch_applied();
    let bootstrapped = ready.wait_for(|_| node.state().cluster().is_some());
    tokio::time::timeout(TEST_TIMEOUT, bootstrapped).await.expect("should bootstrap").unwrap();
    (node, Member { peer_address: address, incarnation, ..Member::default() })
}
