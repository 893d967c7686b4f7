//! The client history of a run: every call, timed on a single clock.

mod api;
mod mode;
mod pool;
mod record;
mod recorder;
mod request_id;

pub use api::Api;
pub use mode::{Mode, are_compatible, is_compatible};
pub use pool::{PoolCall, PoolHoldState, PoolHolder, PoolLimit, PoolRecord, PoolState, PoolWaiter};
pub use record::COVERAGE_KINDS;
pub use record::{
    Acquire, Call, FaultRecord, ObservedHolder, OpenSession, Record, Release, Renew, RequestAge, Response,
};
pub use recorder::{RecordSink, Recorder};
pub use request_id::{Attempt, RequestId};

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};

use serde::{Deserialize, Serialize};

use crate::clock::Moment;

/// Everything recorded in one run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// The calls, in no particular order.
    pub records: Vec<Record>,
    /// The faults injected during the run.
    pub faults: Vec<FaultRecord>,
    /// The calls on pools with a stored limit, in order. The checks of `records` assume a fixed limit.
    pub pool_records: Vec<PoolRecord>,
}

#[derive(Serialize, Deserialize)]
enum HistoryLine {
    #[serde(rename = "call")]
    Record(Record),
    #[serde(rename = "fault")]
    Fault(FaultRecord),
    #[serde(rename = "pool_call")]
    Pool(PoolRecord),
}

impl History {
    /// Counts the records of each of the `COVERAGE_KINDS`. A kind with a count of 0 was not tested.
    #[must_use]
    pub fn counts_by_kind(&self) -> BTreeMap<&'static str, usize> {
        let mut counts = BTreeMap::from(COVERAGE_KINDS.map(|kind| (kind, 0)));
        for kind in self.records.iter().flat_map(Record::coverage_kinds) {
            *counts.entry(kind).or_default() += 1;
        }
        counts
    }

    /// Changes all times to count from `start`, which must not be later than any of them.
    pub fn count_time_from(&mut self, start: Moment) {
        let calls = self.records.iter_mut().flat_map(|record| {
            [Some(&mut record.invoked_at), record.first_sent_at.as_mut(), record.completed_at.as_mut()]
        });
        let faults = self.faults.iter_mut().flat_map(|fault| [Some(&mut fault.begin), fault.end.as_mut()]);
        let pool_calls = self.pool_records.iter_mut().flat_map(|call| [&mut call.invoked_at, &mut call.ended_at]);
        for moment in calls.chain(faults).flatten().chain(pool_calls) {
            moment.0 -= start.0;
        }
    }

    /// Writes the history as one JSON object per line.
    pub fn write(&self, mut writer: impl Write) -> io::Result<()> {
        let records = self.records.iter().cloned().map(HistoryLine::Record);
        let pool_records = self.pool_records.iter().cloned().map(HistoryLine::Pool);
        for line in records.chain(pool_records).chain(self.faults.iter().cloned().map(HistoryLine::Fault)) {
            serde_json::to_writer(&mut writer, &line)?;
            writer.write_all(b"\n")?;
        }
        writer.flush()
    }

    /// Reads a history written by [`History::write`].
    pub fn read(reader: impl BufRead) -> io::Result<Self> {
        let mut history = Self::default();
        for line in reader.lines() {
            match serde_json::from_str(&line?)? {
                HistoryLine::Record(record) => history.records.push(record),
                HistoryLine::Fault(fault) => history.faults.push(fault),
                HistoryLine::Pool(record) => history.pool_records.push(record),
            }
        }
        Ok(history)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_round_trips_through_json_lines() {
        let recorder = Recorder::new();
        recorder.push(Record {
            worker: 3,
            api: Api::Hold,
            lock: "default/a".into(),
            invoked_at: Moment::now(),
            first_sent_at: None,
            completed_at: Some(Moment::now()),
            call: Call::Renew(Renew { lease: "00ff".into(), token: Some(7), ttl_ms: 1000 }),
            response: Response::Renewed { left_ms: 1000 },
        });
        let (now, call) = (Moment::now(), PoolCall::Release { owner: "o".into() });
        recorder.push_pool_record(PoolRecord { lock: "b".into(), invoked_at: now, ended_at: now, call });
        let fault = recorder.begin_fault("kill -9", Some(2));
        recorder.end_fault(fault);
        let history = recorder.take();
        let mut bytes = Vec::new();
        history.write(&mut bytes).unwrap();
        assert_eq!(History::read(bytes.as_slice()).unwrap(), history);
        assert!(history.records[0].invoked_at > Moment(0));
    }
}
