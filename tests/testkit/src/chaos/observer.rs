//! Writes down what the clients of a process send and hear, and knows where their locks are.

use std::collections::HashMap;
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use leasehold_client::Observer;
use leasehold_proto::v1::acquire_response::Result as Acquired;
use leasehold_proto::v1::{self, answer::Answer, operation::Operation};
use tokio::time::sleep;

use super::phase::Phase;
use crate::history::Journal;

/// An own lease counts as running out from this long before its end.
const EXPIRY_LEAD_TIME: Duration = Duration::from_millis(30);
/// Acquires without answer that are kept in mind, to aim by.
const PENDING_ACQUIRES_MAX: usize = 10_000;

/// To the driver. One that is gone does not listen, and this process is about to be ended then.
pub(super) fn send_to_driver(line: &str) {
    let mut stdout = std::io::stdout().lock();
    let _ = writeln!(stdout, "{line}");
    let _ = stdout.flush();
}

/// Where the locks of this process are.
#[derive(Debug, Default)]
pub(super) struct PhaseTracker {
    record_grant: AtomicU64,
    state: Mutex<PhaseTrackerState>,
}

#[derive(Debug, Default)]
struct PhaseTrackerState {
    watched_phase: Option<Phase>,
    /// Leases of their own that nobody renewed or released yet, by the number of the grant.
    expiring_leases: HashMap<u64, (String, Vec<u64>)>,
    last_grant_id: u64,
}

impl PhaseTracker {
    /// Grants so far.
    pub(super) fn grant_count(&self) -> u64 {
        self.record_grant.load(Ordering::Relaxed)
    }

    /// Asks for a word at the next moment when a lock comes into that phase.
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

    /// Somebody looks after this lease or these tokens: it does not just run out.
    fn cancel_expiry(&self, lease: &str, tokens: &[u64]) {
        self.with_state(|state| {
            state
                .expiring_leases
                .retain(|_, (lease_id, held)| lease_id != lease && !held.iter().any(|token| tokens.contains(token)));
        });
    }

    /// `ttl_ms` where the grant has a lease of its own.
    fn record_grant(self: &Arc<Self>, granted: &v1::Granted, ttl_ms: Option<u64>) {
        self.record_grant.fetch_add(1, Ordering::Relaxed);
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

/// Records what one worker's client sends and hears.
#[derive(Debug)]
pub(super) struct JournalObserver {
    worker: u32,
    next_request_number: AtomicU64,
    /// Unanswered acquires that ask for a lease of their own, with its ttl.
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
        let number = self.journal.record_request(
            self.worker,
            || self.next_request_number.fetch_add(1, Ordering::Relaxed),
            operation,
        );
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
        if let Answer::Acquire(v1::AcquireResponse { result: Some(Acquired::Granted(granted)) }) = answer {
            self.tracker.record_grant(granted, ttl_ms);
        }
    }

    fn given_up(&self, number: u64) {
        self.journal.record_abandoned(self.worker, number);
        self.pending_ttls.lock().unwrap_or_else(PoisonError::into_inner).remove(&number);
    }
}
