//! Closes the namespace to the Redis clients and opens it again, and checks that none of them changes a lock between.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use leasehold_client::{CancellationToken, ClientOptions, OwningSide, RedisMove, SetRedisMoveRequest};
use leasehold_state_machine::{EventKind, LossReason};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use crate::clock::HostClock;
use crate::host::client_options;
use crate::monitor::Monitor;
use crate::random::SeededRng;
use crate::timeline::{NAMESPACE, Timeline};

pub(super) const HOST_NAME: &str = "closer";
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Closer {
    /// The entries that were applied after a close was acknowledged, and before the next opening was sent.
    closed_entries: Arc<Mutex<Vec<RangeInclusive<u64>>>>,
}

impl Closer {
    pub(super) async fn run(self, monitor: Monitor, seed: u64, stop: CancellationToken) -> turmoil::Result {
        let (mut random, mut options) = (SeededRng::seed_from_u64(seed), client_options(HostClock::default()));
        options.call_timeout = Duration::from_millis(700);
        for version in (1..).step_by(2) {
            if stop.run_until_cancelled(sleep(Duration::from_millis(random.random_range(300..2_500)))).await.is_none() {
                break;
            }
            set_record(&mut options, version, true).await;
            let first = monitor.highest_applied_index() + 1;
            monitor.log(format_args!("closer: closed before entry {first}"));
            stop.run_until_cancelled(sleep(Duration::from_millis(random.random_range(100..900)))).await;
            self.closed_entries.lock().push(first..=monitor.highest_applied_index());
            set_record(&mut options, version + 1, false).await;
        }
        Ok(())
    }

    /// `owners` are those of the Redis clients.
    pub(super) fn check(&self, timeline: &Timeline, owners: &BTreeSet<&str>, monitor: &Monitor) {
        let (mut leases, mut changes) = (BTreeSet::new(), Vec::new());
        for event in &timeline.events {
            let Some(lease) = event.kind.lease() else { continue };
            let is_change = match &event.kind {
                EventKind::Granted { owner, .. } => owners.contains(&**owner) && leases.insert(lease),
                EventKind::ValueSet { .. } | EventKind::GrantEnded { reason: LossReason::Released, .. } => {
                    leases.contains(&lease)
                }
                _ => false,
            };
            changes.extend(is_change.then_some((event.revision.index, lease)));
        }
        changes.extend(timeline.renewals.iter().filter(|(_, lease)| leases.contains(lease)));
        let closed_entries = self.closed_entries.lock();
        monitor.record_cases("redis/closed", closed_entries.len() as u64);
        for (index, lease) in changes.iter().filter(|(index, _)| closed_entries.iter().any(|it| it.contains(index))) {
            monitor
                .record_violation(format!("M131: a Redis client changed lease {lease} in entry {index}, while closed"));
        }
    }
}

/// Retries until the change is acknowledged, starting with another node each time.
async fn set_record(options: &mut ClientOptions, version: u32, closed: bool) {
    let owner = if closed { OwningSide::Redis } else { OwningSide::Cluster }.into();
    let record = RedisMove { namespace: NAMESPACE.to_owned(), version, owner, closed, ..RedisMove::default() };
    let request = SetRedisMoveRequest { record: Some(record), previous_version: version - 1, token_min: 0 };
    loop {
        options.endpoints.rotate_left(1);
        if leasehold_client::set_redis_move(options, &request).await.is_ok() {
            return;
        }
        sleep(RETRY_INTERVAL).await;
    }
}
