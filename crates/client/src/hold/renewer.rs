//! Renews the client's leases and sessions, and detects their loss.
//!
//! A single task sleeps until the next renewal is due, and sends all due renewals in one message. It reads the clock at
//! least every 100 ms, because timers stop while the machine is suspended but leases keep expiring.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::clock::{Clock, Moment};
use crate::connection::backoff::jitter;
use crate::connection::call::ceil_millis;
use crate::connection::endpoints::Endpoints;
use crate::error::is_access_denied;
use crate::hold::held_lease::HeldLease;
use crate::ids::LeaseId;
use crate::loss::Loss;
use crate::options::ClientOptions;
use crate::runtime::{Spawner, sleep, with_timeout};
use crate::selection::verdict::Verdict;

/// The longest that the renewer sleeps without reading the clock.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Renewals that are due within this window are batched with those that are due now.
const BATCH_WINDOW: Duration = Duration::from_millis(20);
/// The maximum number of renewals in one message.
const RENEWALS_PER_MESSAGE: usize = 1_000;
/// A lease is renewed after this part of its TTL. `leasehold lock` stops its command with a sixth of the TTL left, so a
/// renewal after a third would not survive an outage of half the TTL.
const RENEWALS_PER_TTL: u32 = 4;
/// How long a renewal may take to commit before it is resent to another node. The time is shorter for a short lease.
const COMMIT_TIMEOUT_MAX: Duration = Duration::from_secs(1);
/// A node delays a routine renewal by up to 1 % of its TTL, and at most this long (RULES.md, M141).
const NODE_DELAY_MAX: Duration = Duration::from_millis(300);
/// A lease with less time left does not wait for the reconnect backoff, which lasts for up to a second.
const URGENT_TIME_LEFT: Duration = Duration::from_secs(3);
/// A renewal is not overdue within this many round trips, however short its TTL. Replacing the connection to a distant
/// but healthy node would take longer, and could lose the lock.
const OVERDUE_ROUND_TRIPS: u32 = 3;
/// The delay before a rejected renewal is retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Renews all leases and sessions of a client.
#[derive(Debug)]
pub(crate) struct Renewer {
    clock: Clock,
    options: ClientOptions,
    table: Mutex<LeaseTable>,
    table_changed: Notify,
}

#[derive(Debug, Default)]
struct LeaseTable {
    last_key: u64,
    entries: BTreeMap<u64, LeaseEntry>,
    /// The next wakeup for each lease: its next renewal or its deadline, whichever is earlier.
    wakeups: BTreeSet<(Moment, u64)>,
    is_closed: bool,
}

#[derive(Debug)]
struct LeaseEntry {
    lease: Arc<HeldLease>,
    renew_at: Moment,
    wake_at: Moment,
}

impl LeaseTable {
    fn schedule_renewal(&mut self, key: u64, renew_at: Moment) {
        let Some(entry) = self.entries.get_mut(&key) else { return };
        self.wakeups.remove(&(entry.wake_at, key));
        entry.renew_at = renew_at;
        entry.wake_at = renew_at.min(entry.lease.deadline());
        self.wakeups.insert((entry.wake_at, key));
    }

    fn remove(&mut self, key: u64) {
        if let Some(entry) = self.entries.remove(&key) {
            self.wakeups.remove(&(entry.wake_at, key));
        }
    }
}

impl Renewer {
    pub(crate) fn new(options: &ClientOptions) -> Arc<Self> {
        let (clock, options) = (options.clock.clone(), options.clone());
        Arc::new(Self { clock, options, table: Mutex::default(), table_changed: Notify::new() })
    }

    /// Starts renewing `lease`. Returns the key to pass to [`Renewer::unregister`].
    pub(crate) fn register(&self, lease: Arc<HeldLease>) -> u64 {
        let mut table = self.table.lock();
        if table.is_closed {
            lease.mark_lost(Loss::Closed);
        }
        table.last_key += 1;
        let key = table.last_key;
        // The response that created the lease may have arrived late, so count the TTL that is already used.
        let (now, remaining) = (self.clock.now(), lease.deadline().since(self.clock.now()));
        let used = lease.ttl().saturating_sub(remaining);
        let renew_at = now.after((lease.ttl() / RENEWALS_PER_TTL).saturating_sub(used));
        let wake_at = renew_at.min(lease.deadline());
        table.entries.insert(key, LeaseEntry { lease, renew_at, wake_at });
        table.wakeups.insert((wake_at, key));
        drop(table);
        self.table_changed.notify_one();
        key
    }

    pub(crate) fn unregister(&self, key: u64) {
        self.table.lock().remove(key);
    }

    fn time_until_next_wakeup(&self) -> Option<Duration> {
        let first = self.table.lock().wakeups.first().copied();
        first.map(|(at, _)| at.since(self.clock.now()))
    }

    /// Removes the expired leases, and returns those that are due for renewal.
    fn take_due_leases(&self) -> Vec<(u64, Arc<HeldLease>)> {
        let now = self.clock.now();
        let horizon = now.after(BATCH_WINDOW);
        let mut due = Vec::new();
        let mut table = self.table.lock();
        let due_keys: Vec<u64> =
            table.wakeups.iter().take_while(|(at, _)| *at <= horizon).map(|(_, key)| *key).collect();
        for key in due_keys {
            let Some(entry) = table.entries.get(&key) else { continue };
            if !entry.lease.is_held(&self.clock) {
                table.remove(key);
            } else if entry.renew_at <= horizon {
                let lease = entry.lease.clone();
                let resend_at = now.after(resend_timeout(lease.ttl()));
                table.schedule_renewal(key, resend_at);
                due.push((key, lease));
            }
        }
        due
    }

    /// Sends one batch of renewals and handles the response.
    async fn renew(&self, endpoints: &Endpoints, batch: Vec<(u64, Arc<HeldLease>)>) {
        let shortest = batch.iter().map(|(_, lease)| lease.ttl()).min().unwrap_or_default();
        let longest = batch.iter().map(|(_, lease)| lease.ttl()).max().unwrap_or_default();
        let Some(stream) = endpoints.pick_stream() else {
            let urgent_before = self.clock.now().after(URGENT_TIME_LEFT);
            if batch.iter().any(|(_, lease)| lease.deadline() < urgent_before) {
                endpoints.reconnect_now();
            }
            return self.schedule_retry(&batch);
        };
        // Always send the TTL. Another client may have renewed the lease with a different one, but this client's
        // renewal schedule is based on its own.
        let leases = batch.iter().map(|(_, held)| renew_request(&held.id, ceil_millis(held.ttl()))).collect();
        let sent = self.clock.now();
        let operation = Operation::Renew(v1::RenewRequest { leases, all_or_nothing: false });
        let mut call = std::pin::pin!(stream.call(operation, ceil_millis(longest)));
        let overdue_after = resend_timeout(shortest).max(*stream.round_trip.lock() * OVERDUE_ROUND_TRIPS);
        let mut answer = with_timeout(overdue_after, &mut call).await;
        if answer.is_none() {
            // The renewals are already scheduled to be resent to another node. A late response to this attempt is
            // still valid.
            endpoints.record_timeout(&stream, sent);
            answer = with_timeout(longest, call).await;
        }
        let Some(answer) = answer else { return };
        match answer {
            Ok(Answer::Renew(renewed)) if renewed.leases.len() == batch.len() => {
                self.handle_renew_response(&batch, sent, &renewed.leases);
            }
            Ok(Answer::Error(error)) => {
                endpoints.record_error(&stream, Verdict::of_renewal(&error), sent);
                if is_access_denied(&error) {
                    // Keep the renewals scheduled, in case access is restored before the leases expire.
                    let error = error.message;
                    tracing::warn!(error, "renewal denied; leases will expire unless access is restored");
                } else {
                    tracing::debug!(error = error.message, "renewals were rejected");
                    self.schedule_retry(&batch);
                }
            }
            Ok(other) => {
                tracing::debug!(answer = ?other, "unexpected response to renewals");
                endpoints.record_error(&stream, Verdict::Failed, sent);
                self.schedule_retry(&batch);
            }
            Err(_) => self.schedule_retry(&batch),
        }
    }

    fn handle_renew_response(&self, batch: &[(u64, Arc<HeldLease>)], sent: Moment, results: &[v1::RenewedLease]) {
        let mut table = self.table.lock();
        for ((key, lease), result) in batch.iter().zip(results) {
            if let Some(error) = &result.error {
                // The lease is unchanged, and its next renewal is already scheduled.
                tracing::debug!(lease = %lease.id, error = error.message, "a renewal was rejected");
            } else if result.alive {
                lease.record_force_release_count(result.forced);
                lease.extend_deadline(sent.after(self.options.minus_drift(Duration::from_millis(result.ttl_ms))));
                table.schedule_renewal(*key, sent.after(lease.ttl() / RENEWALS_PER_TTL));
            } else {
                lease.mark_ended(result.reason());
                table.remove(*key);
            }
        }
        drop(table);
        self.table_changed.notify_one();
    }

    fn schedule_retry(&self, batch: &[(u64, Arc<HeldLease>)]) {
        let now = self.clock.now();
        let mut table = self.table.lock();
        for (key, lease) in batch {
            table.schedule_renewal(*key, now.after(jitter(RETRY_DELAY.min(resend_timeout(lease.ttl())))));
        }
        drop(table);
        self.table_changed.notify_one();
    }

    /// Marks all current and future leases as lost. Call it once no task renews them.
    pub(crate) fn close(&self) {
        let mut table = self.table.lock();
        table.is_closed = true;
        for entry in table.entries.values() {
            entry.lease.mark_lost(Loss::Closed);
        }
        table.entries.clear();
        table.wakeups.clear();
    }
}

/// Renews the leases through `endpoints` until `stop` is cancelled.
pub(crate) async fn run_renewer(
    renewer: &Arc<Renewer>,
    endpoints: Arc<Endpoints>,
    spawner: Spawner,
    stop: CancellationToken,
) {
    loop {
        let wakeup = async {
            match renewer.time_until_next_wakeup() {
                Some(duration) => sleep(duration.min(CLOCK_CHECK_INTERVAL)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = stop.cancelled() => return,
            () = renewer.table_changed.notified() => {}
            () = wakeup => {}
        }
        let due = renewer.take_due_leases();
        for batch in due.chunks(RENEWALS_PER_MESSAGE) {
            let (renewer, endpoints, batch) = (renewer.clone(), endpoints.clone(), batch.to_vec());
            spawner.spawn(async move { renewer.renew(&endpoints, batch).await });
        }
    }
}

fn resend_timeout(ttl: Duration) -> Duration {
    (ttl / 100).min(NODE_DELAY_MAX) + (ttl / 6).min(COMMIT_TIMEOUT_MAX)
}

/// Builds the renewal of one lease. If `ttl_ms` is 0, the lease keeps its current TTL.
pub(crate) fn renew_request(lease: &LeaseId, ttl_ms: u64) -> v1::RenewLease {
    v1::RenewLease { lease: lease.0.clone(), ttl_ms, exact_for_token: 0 }
}
