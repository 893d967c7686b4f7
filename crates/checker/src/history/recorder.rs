//! Collects the records of concurrent clients.

use std::fmt;
use std::mem;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{FaultRecord, History, PoolRecord, Record};
use crate::clock::Moment;

/// A destination for records that a client creates itself.
pub trait RecordSink: fmt::Debug + Send + Sync + 'static {
    /// Adds a record.
    fn push(&self, record: Record);

    /// Reports a call that is about to be sent. A sink that outlives its process keeps this record until one with the
    /// same worker and `first_sent_at` is pushed.
    fn announce(&self, _unanswered: &Record) {}
}

impl RecordSink for Recorder {
    fn push(&self, record: Record) {
        Self::push(self, record);
    }
}

/// Collects records from any number of tasks. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Recorder(Arc<Mutex<History>>);

impl Recorder {
    /// Creates an empty recorder.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a record that was built elsewhere.
    pub fn push(&self, record: Record) {
        self.0.lock().records.push(record);
    }

    pub fn push_pool_record(&self, record: PoolRecord) {
        self.0.lock().pool_records.push(record);
    }

    /// Records the start of a fault. Returns the index to pass to [`Recorder::end_fault`].
    pub fn begin_fault(&self, description: &str, node: Option<u64>) -> usize {
        let fault = FaultRecord { description: description.to_owned(), node, begin: Moment::now(), end: None };
        let faults = &mut self.0.lock().faults;
        faults.push(fault);
        faults.len() - 1
    }

    /// Records that the cluster is available again after the fault.
    pub fn end_fault(&self, fault: usize) {
        if let Some(fault) = self.0.lock().faults.get_mut(fault) {
            fault.end = Some(Moment::now());
        }
    }

    /// Returns a copy of everything recorded so far.
    #[must_use]
    pub fn snapshot(&self) -> History {
        self.0.lock().clone()
    }

    /// Removes and returns everything recorded so far.
    #[must_use]
    pub fn take(&self) -> History {
        mem::take(&mut self.0.lock())
    }
}
