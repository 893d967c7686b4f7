//! Collects the records of concurrent clients.

use std::fmt;
use std::mem;
use std::sync::{Arc, Mutex, PoisonError};

use super::{Call, FaultRecord, History, Record, Response};
use crate::clock::Moment;

/// A destination for records that a client creates itself.
pub trait RecordSink: fmt::Debug + Send + Sync + 'static {
    /// Adds a record.
    fn push(&self, record: Record);
}

impl RecordSink for Recorder {
    fn push(&self, record: Record) {
        Self::push(self, record);
    }
}

/// Collects records from any number of tasks. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Recorder(Arc<Mutex<History>>);

/// A call in progress. Dropping it without calling [`PendingCall::end`] leaves no record, so every call that was sent
/// must be ended.
#[derive(Debug)]
#[must_use = "a call that is not ended is not recorded"]
pub struct PendingCall {
    recorder: Recorder,
    worker: u32,
    lock: Arc<str>,
    invoked_at: Moment,
    first_sent_at: Option<Moment>,
}

impl Recorder {
    /// Creates an empty recorder.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts a call at the current time.
    pub fn begin_call(&self, worker: u32, lock: impl Into<Arc<str>>) -> PendingCall {
        PendingCall {
            recorder: self.clone(),
            worker,
            lock: lock.into(),
            invoked_at: Moment::now(),
            first_sent_at: None,
        }
    }

    /// Adds a record that was built elsewhere.
    pub fn push(&self, record: Record) {
        self.with_history(|history| history.records.push(record));
    }

    /// Records the start of a fault. Returns the index to pass to [`Recorder::end_fault`].
    pub fn begin_fault(&self, description: &str, node: Option<u64>) -> usize {
        let fault = FaultRecord { description: description.to_owned(), node, begin: Moment::now(), end: None };
        self.with_history(|history| {
            history.faults.push(fault);
            history.faults.len() - 1
        })
    }

    /// Records that the cluster is available again after the fault.
    pub fn end_fault(&self, fault: usize) {
        self.with_history(|history| {
            if let Some(fault) = history.faults.get_mut(fault) {
                fault.end = Some(Moment::now());
            }
        });
    }

    /// Returns a copy of everything recorded so far.
    #[must_use]
    pub fn snapshot(&self) -> History {
        self.with_history(|history| history.clone())
    }

    /// Removes and returns everything recorded so far.
    #[must_use]
    pub fn take(&self) -> History {
        self.with_history(mem::take)
    }

    fn with_history<T>(&self, action: impl FnOnce(&mut History) -> T) -> T {
        action(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl PendingCall {
    /// Returns when the call began.
    #[must_use]
    pub fn invoked_at(&self) -> Moment {
        self.invoked_at
    }

    /// Records when the request was first sent. Later calls have no effect.
    pub fn record_sent(&mut self, moment: Moment) {
        self.first_sent_at.get_or_insert(moment);
    }

    /// Completes the call at the current time and records it.
    pub fn end(self, call: Call, response: Response) {
        let completed_at = match &response {
            Response::Unknown => None,
            _ => Some(Moment::now()),
        };
        let Self { recorder, worker, lock, invoked_at, first_sent_at } = self;
        recorder.push(Record { worker, lock, invoked_at, first_sent_at, completed_at, call, response });
    }
}
