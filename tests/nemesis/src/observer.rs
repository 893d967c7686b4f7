//! Records the requests and responses of a client process and tracks the phases of its locks.

use std::collections::HashMap;
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use leasehold_client::Observer;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use leasehold_testkit::history::Journal;
use leasehold_testkit::phase::Phase;
use tokio::time::sleep;

/// How long before its lease expires a grant enters `Phase::Expiring`. Applies only to grants that have their own
/// lease.
const EXPIRY_LEAD_TIME: Duration = Duration::from_millis(30);
/// Maximum number of pending acquires tracked for phase detection.
const PENDING_ACQUIRES_MAX: usize = 10_000;

/// Writes a line to the driver. Errors are ignored: if the driver is gone, this process is about to be killed.
pub(super) fn send_to_driver(line: &str) {
    let mut stdout = std::io::stdout().lock();
    let _ = writeln!(stdout, "{line}");
    let _ = stdout.flush();
}

/// Tracks the phases of this process's locks.
#[derive(Debug, Default)]
pub(super) struct PhaseTracker {
    grant_count: AtomicU64,
    state: Mutex<PhaseTrackerState>,
}

#[derive(Debug, Default)]
struct PhaseTrackerState {
    watched_phase: Option<Phase>,
    /// Lease id and tokens of each grant that has its own lease and has not been renewed or released, keyed by grant
    /// id.
    expiring_leases: HashMap<u64, (String, Vec<u64>)>,
    last_grant_id: u64,
}

impl PhaseTracker {
    pub(super) fn grant_count(&self) -> u64 {
        self.grant_count.load(Ordering::Relaxed)
    }

    /// Notifies the driver the next time a lock enters `phase`.
    pub(super) fn watch_phase(&self, phase: Phase) {
        self.with_state(|state| state.watched_phase = Some(phase));
    }

    fn with_state<T>(&self, f: impl FnOnce(&mut PhaseTrackerState) -> T) -> T {
        f(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn enter_phase(&self, phase: Phase) {
        if self.with_state(|state| state.watched_phase.take_if(|watched| *watched == phase)).is_some() {
            send_to_driver(&format!("phase {phase}"));
        }
    }

    /// Stops tracking the expiry of grants that match `lease` or `tokens`, because they were renewed or released.
    fn cancel_expiry(&self, lease: &str, tokens: &[u64]) {
        let has_token = |held: &[u64]| held.iter().any(|token| tokens.contains(token));
        self.with_state(|state| state.expiring_leases.retain(|_, (id, held)| id != lease && !has_token(held)));
    }

    /// Records a grant. `ttl_ms` is set if the grant has its own lease.
    fn record_grant(self: &Arc<Self>, granted: &v1::Granted, ttl_ms: Option<u64>) {
        self.grant_count.fetch_add(1, Ordering::Relaxed);
        self.enter_phase(Phase::Granted);
        let Some(ttl_ms) = ttl_ms else { return };
        let tokens = granted.grants.iter().map(|grant| grant.token).collect();
        let number = self.with_state(|state| {
            state.last_grant_id += 1;
            state.expiring_leases.insert(state.last_grant_id, (granted.lease.clone(), tokens));
            state.last_grant_id
        });
        let (tracker, ttl) = (self.clone(), Duration::from_millis(ttl_ms));
        tokio::spawn(async move {
            sleep(ttl.saturating_sub(EXPIRY_LEAD_TIME)).await;
            if tracker.with_state(|state| state.expiring_leases.remove(&number)).is_some() {
                tracker.enter_phase(Phase::Expiring);
            }
        });
    }
}

/// Records one worker's requests and responses in the journal.
#[derive(Debug)]
pub(super) struct JournalObserver {
    worker: u32,
    next_request_number: AtomicU64,
    /// TTLs of pending acquires that request their own lease, keyed by request number.
    pending_ttls: Mutex<HashMap<u64, u64>>,
    journal: Journal,
    tracker: Arc<PhaseTracker>,
}

impl JournalObserver {
    pub(super) fn new(worker: u32, journal: Journal, tracker: Arc<PhaseTracker>) -> Self {
        Self { worker, next_request_number: AtomicU64::new(0), pending_ttls: Mutex::default(), journal, tracker }
    }
}

impl Observer for JournalObserver {
    fn sent(&self, operation: &Operation) -> u64 {
        let next_number = || self.next_request_number.fetch_add(1, Ordering::Relaxed);
        let number = self.journal.record_request(self.worker, next_number, operation);
        if let Operation::Acquire(acquire) = operation
            && acquire.ttl_ms > 0
        {
            let mut pending_ttls = self.pending_ttls.lock().unwrap_or_else(PoisonError::into_inner);
            if pending_ttls.len() >= PENDING_ACQUIRES_MAX {
                pending_ttls.clear();
            }
            pending_ttls.insert(number, acquire.ttl_ms);
        }
        match operation {
            Operation::Acquire(acquire) if acquire.wait_ms.is_some() => self.tracker.enter_phase(Phase::Waiting),
            Operation::Renew(renew) => {
                renew.leases.iter().for_each(|lease| self.tracker.cancel_expiry(&lease.lease, &[]));
                self.tracker.enter_phase(Phase::Renewing);
            }
            Operation::Release(release) => {
                let tokens: Vec<u64> = release.locks.iter().map(|lock| lock.token).chain([release.token]).collect();
                self.tracker.cancel_expiry("", &tokens);
                self.tracker.enter_phase(Phase::Releasing);
            }
            Operation::Cancel(_) | Operation::CloseLease(_) => self.tracker.enter_phase(Phase::Releasing),
            _ => {}
        }
        number
    }

    fn answered(&self, number: u64, answer: &Answer) {
        self.journal.record_response(self.worker, number, answer);
        let ttl_ms = self.pending_ttls.lock().unwrap_or_else(PoisonError::into_inner).remove(&number);
        if let Answer::Acquire(v1::AcquireResponse { result: Some(AcquireResult::Granted(granted)), .. }) = answer {
            self.tracker.record_grant(granted, ttl_ms);
        }
    }

    fn given_up(&self, number: u64) {
        self.journal.record_abandoned(self.worker, number);
        self.pending_ttls.lock().unwrap_or_else(PoisonError::into_inner).remove(&number);
    }
}
