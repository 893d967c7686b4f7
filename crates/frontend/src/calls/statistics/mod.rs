//! Counts the calls on this node, and reports what all nodes have counted.
//!
//! Other calls record themselves through `counting`. `top`, `trends` and `latency` each report a window of recent
//! steps, which `steps` advances. None of these counts is replicated, so a report queries the other nodes.

mod counting;
mod latency;
mod metrics_labels;
mod steps;
mod top;
mod tracked;
mod trends;

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::fast::FixedState;
use leasehold_consensus::clock::Clock;
use leasehold_platform::random;
use parking_lot::Mutex;
use prost::Message;
use rand::RngExt;
use tokio_util::sync::CancellationToken;

pub(crate) use self::counting::CountedCall;
pub(super) use self::counting::principal_name;
use self::latency::Totals;
use self::trends::take_reading;
use crate::activity::trends::Trends;
use crate::activity::{Activity, FailedTries, FailedTriesReport};
use crate::calls::context::{CallContext, PeerQueryHandler};

/// The counts of this node, and the calls that report them.
pub(crate) struct Statistics {
    context: Arc<CallContext>,
    activity: Mutex<Activity>,
    activity_hasher: FixedState,
    trends: Mutex<Trends>,
    /// The totals at the start of the previous step and of the current one.
    latency_steps: Mutex<[Totals; 2]>,
    /// By namespace and name, for tracked locks only.
    failed_tries: Mutex<BTreeMap<(String, String), FailedTries>>,
    /// Locked while this node proposes its key for the opaque labels.
    metrics_key_proposal: tokio::sync::Mutex<()>,
}

impl Statistics {
    /// Also starts the timer of the steps, which runs until `stop` is canceled.
    pub(super) fn start(context: Arc<CallContext>, stop: CancellationToken) -> Arc<Self> {
        let node = context.node();
        let activity_hasher = FixedState::with_seed(random::rng().random());
        let totals = Totals::read(node, &node.write_timings(), 0);
        let statistics = Arc::new(Self {
            activity: Mutex::new(Activity::new(&activity_hasher, Clock::system().monotonic())),
            activity_hasher,
            trends: Mutex::new(Trends::new(take_reading(node, 0))),
            latency_steps: Mutex::new([totals.clone(), totals]),
            failed_tries: Mutex::default(),
            metrics_key_proposal: tokio::sync::Mutex::default(),
            context,
        });
        Arc::clone(&statistics).spawn_step_timer(stop);
        statistics
    }
}

impl PeerQueryHandler for Statistics {
    fn respond(&self, query: &[u8]) -> Option<Vec<u8>> {
        match query {
            top::QUERY => Some(self.local_top().encode_to_vec()),
            trends::QUERY => Some(self.local_trends().encode_to_vec()),
            latency::QUERY => Some(self.local_latency().encode_to_vec()),
            counting::FAILED_TRIES_QUERY => Some(FailedTriesReport::new(self.local_failed_tries()).encode_to_vec()),
            _ => None,
        }
    }
}
