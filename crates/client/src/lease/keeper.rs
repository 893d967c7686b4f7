//! Keeps the leases and sessions of a client alive, and notices when one is lost.
//!
//! One task sleeps until the next renewal is due, and sends all that are due in one message. It reads the clock at
//! least every 100 ms, because timers do not count the time in which the machine is suspended, and leases do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::clock::{Clock, Moment};
use crate::error::is_denial;
use crate::ids::LeaseId;
use crate::lease::held_lease::{HeldLease, LeaseKind};
use crate::loss::Loss;
use crate::options::ClientOptions;
use crate::runtime::{Spawner, sleep, within};
use crate::wire::backoff::jitter;
use crate::wire::call::millis;
use crate::wire::endpoints::Endpoints;

/// The longest time for which the keeper trusts a timer.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Renewals that are due this soon are sent with those that are due now.
const GATHER: Duration = Duration::from_millis(20);
/// The number of renewals in one message.
const RENEWALS_PER_MESSAGE: usize = 1_000;
/// A renewal without an answer is sent again elsewhere after this time, or sooner for a short lease.
const RESEND_MAX: Duration = Duration::from_secs(1);
/// The pause before a refused renewal is sent again.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// All leases that this client keeps alive.
#[derive(Debug)]
pub(crate) struct Keeper {
    clock: Clock,
    endpoints: Arc<Endpoints>,
    drift: ClientOptions,
    table: Mutex<Table>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Table {
    last_key: u64,
    entries: BTreeMap<u64, Entry>,
    /// When to look at which lease: at its next renewal or its deadline, whichever comes first.
    agenda: BTreeSet<(Moment, u64)>,
    closed: bool,
}

#[derive(Debug)]
struct Entry {
    lease: Arc<HeldLease>,
    renew_at: Moment,
    wake_at: Moment,
}

impl Table {
    fn schedule(&mut self, key: u64, renew_at: Moment) {
        let Some(entry) = self.entries.get_mut(&key) else { return };
        self.agenda.remove(&(entry.wake_at, key));
        entry.renew_at = renew_at;
        entry.wake_at = renew_at.min(entry.lease.deadline());
        self.agenda.insert((entry.wake_at, key));
    }

    fn remove(&mut self, key: u64) {
        if let Some(entry) = self.entries.remove(&key) {
            self.agenda.remove(&(entry.wake_at, key));
        }
    }
}

impl Keeper {
    /// Starts the task. It ends with `stop`, and then every lease counts as lost.
    pub(crate) fn start(
        options: &ClientOptions,
        endpoints: Arc<Endpoints>,
        spawner: &Spawner,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let keeper = Arc::new(Self {
            clock: options.clock.clone(),
            endpoints,
            drift: options.clone(),
            table: Mutex::default(),
            changed: Notify::new(),
        });
        spawner.spawn(keep(keeper.clone(), spawner.clone(), stop.clone()));
        keeper
    }

    /// Renews `lease` from now on, until [`Keeper::forget`] gets the key.
    pub(crate) fn keep(&self, lease: Arc<HeldLease>) -> u64 {
        let mut table = self.table.lock();
        if table.closed {
            lease.lose(Loss::Closed);
        }
        table.last_key += 1;
        let key = table.last_key;
        // The answer that made the lease may have come late.
        let (now, left) = (self.clock.now(), lease.deadline().since(self.clock.now()));
        let renew_at = now.after((lease.ttl / 3).min(left.saturating_sub(lease.ttl / 3)));
        let wake_at = renew_at.min(lease.deadline());
        table.entries.insert(key, Entry { lease, renew_at, wake_at });
        table.agenda.insert((wake_at, key));
        drop(table);
        self.changed.notify_one();
        key
    }

    pub(crate) fn forget(&self, key: u64) {
        self.table.lock().remove(key);
    }

    /// Takes out the leases that were made with one acquire each. Their guards are lost, and the caller must close the
    /// leases.
    pub(crate) fn take_own(&self) -> Vec<Arc<HeldLease>> {
        let mut table = self.table.lock();
        let own = table.entries.iter().filter(|(_, entry)| entry.lease.kind == LeaseKind::Own);
        let own: Vec<_> = own.map(|(key, entry)| (*key, entry.lease.clone())).collect();
        let taken = |(key, lease): (u64, Arc<HeldLease>)| {
            table.remove(key);
            lease.lose(Loss::Closed);
            lease
        };
        own.into_iter().map(taken).collect()
    }

    /// Returns for how long no lease needs a look.
    fn idle_for(&self) -> Option<Duration> {
        let first = self.table.lock().agenda.first().copied();
        first.map(|(at, _)| at.since(self.clock.now()))
    }

    /// Ends the leases that have expired. Returns those that are to be renewed now.
    fn take_due(&self) -> Vec<(u64, Arc<HeldLease>)> {
        let now = self.clock.now();
        let horizon = now.after(GATHER);
        let mut due = Vec::new();
        let mut table = self.table.lock();
        let soon: Vec<u64> = table.agenda.iter().take_while(|(at, _)| *at <= horizon).map(|(_, key)| *key).collect();
        for key in soon {
            let Some(entry) = table.entries.get(&key) else { continue };
            if !entry.lease.is_held(&self.clock) {
                table.remove(key);
            } else if entry.renew_at <= horizon {
                let lease = entry.lease.clone();
                let again_at = now.after(resend_after(lease.ttl));
                table.schedule(key, again_at);
                due.push((key, lease));
            }
        }
        due
    }

    /// Sends one message of renewals, and takes in its answer.
    async fn renew(&self, batch: Vec<(u64, Arc<HeldLease>)>) {
        let shortest = batch.iter().map(|(_, lease)| lease.ttl).min().unwrap_or_default();
        let longest = batch.iter().map(|(_, lease)| lease.ttl).max().unwrap_or_default();
        let Some(stream) = self.endpoints.pick(None) else {
            return self.soon_again(&batch);
        };
        // Another client may have renewed the lease for another time. That counts once: the next renewals are spaced
        // for this one.
        let leases = batch.iter().map(|(_, held)| renewal_of(&held.lease, millis(held.ttl))).collect();
        let sent = self.clock.now();
        let mut call = std::pin::pin!(
            stream.call(Operation::Renew(v1::RenewRequest { leases, all_or_nothing: false }), millis(longest))
        );
        let answer = match within(resend_after(shortest), &mut call).await {
            Some(answer) => answer,
            None => {
                // The agenda sends the renewals again elsewhere. This answer still counts if it comes.
                self.endpoints.demote(stream.endpoint);
                match within(longest, call).await {
                    Some(answer) => answer,
                    None => return,
                }
            }
        };
        match answer {
            Ok(Answer::Renew(renewed)) if renewed.leases.len() == batch.len() => {
                self.renewed(&batch, sent, &renewed.leases);
            }
            // The renewals stay on the agenda, in case the client gets the right again before the leases run out.
            Ok(Answer::Error(error)) if is_denial(&error) => {
                tracing::warn!(error = error.message, "renewal denied; leases will expire unless access is restored");
            }
            Ok(other) => {
                tracing::debug!(answer = ?other, "renewals were rejected");
                self.endpoints.demote(stream.endpoint);
                self.soon_again(&batch);
            }
            Err(_) => self.soon_again(&batch),
        }
    }

    fn renewed(&self, batch: &[(u64, Arc<HeldLease>)], sent: Moment, answers: &[v1::RenewedLease]) {
        let mut table = self.table.lock();
        for ((key, lease), answer) in batch.iter().zip(answers) {
            if let Some(error) = &answer.error {
                // The lease is as it was, and its next renewal is on the agenda.
                tracing::debug!(lease = %lease.lease, error = error.message, "a renewal was rejected");
            } else if answer.alive {
                lease.forced(answer.forced);
                lease.extend(sent.after(self.drift.safe_span(Duration::from_millis(answer.ttl_ms))));
                table.schedule(*key, sent.after(lease.ttl / 3));
            } else {
                lease.ended(answer.reason());
                table.remove(*key);
            }
        }
        drop(table);
        self.changed.notify_one();
    }

    fn soon_again(&self, batch: &[(u64, Arc<HeldLease>)]) {
        let now = self.clock.now();
        let mut table = self.table.lock();
        for (key, lease) in batch {
            table.schedule(*key, now.after(jitter(RETRY_AFTER.min(resend_after(lease.ttl)))));
        }
        drop(table);
        self.changed.notify_one();
    }

    fn close(&self) {
        let mut table = self.table.lock();
        table.closed = true;
        for entry in table.entries.values() {
            entry.lease.lose(Loss::Closed);
        }
        table.entries.clear();
        table.agenda.clear();
    }
}

async fn keep(keeper: Arc<Keeper>, spawner: Spawner, stop: CancellationToken) {
    loop {
        let nap = async {
            match keeper.idle_for() {
                Some(span) => sleep(span.min(LOOK_EVERY)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = stop.cancelled() => return keeper.close(),
            () = keeper.changed.notified() => {}
            () = nap => {}
        }
        let due = keeper.take_due();
        for batch in due.chunks(RENEWALS_PER_MESSAGE) {
            let (keeper, batch) = (keeper.clone(), batch.to_vec());
            spawner.spawn(async move { keeper.renew(batch).await });
        }
    }
}

fn resend_after(ttl: Duration) -> Duration {
    (ttl / 6).min(RESEND_MAX)
}

/// Returns the renewal of one lease. If `ttl_ms` is 0, the lease keeps the one that it has.
pub(crate) fn renewal_of(lease: &LeaseId, ttl_ms: u64) -> v1::RenewLease {
    v1::RenewLease { lease: lease.0.clone(), ttl_ms, exact_for_token: 0 }
}
