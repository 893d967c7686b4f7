//! The record of a run. All times count from its start.

use std::ops::Range;
use std::process::ExitStatus;
use std::time::{Duration, SystemTime};

use leasehold_checker::clock::Moment;
use leasehold_checker::history::{History, Record, Response};
use leasehold_checker::workload::NodeObservations;

use super::exits::NodeExit;
use super::faults::Fault;
use super::resume::NodeState;

#[derive(Default)]
pub(super) struct Run {
    pub(super) history: History,
    pub(super) faults: Vec<Fault>,
    pub(super) exits: Vec<NodeExit>,
    /// Which node led when, ordered by the start. A leader that is cut off may overlap with its successor.
    pub(super) leaders: Vec<(u64, Range<Duration>)>,
    /// For each node, when its own client was waiting for a write.
    pub(super) write_waits: Vec<Vec<Range<Duration>>>,
    /// The token of the lock that was held throughout.
    pub(super) held_token: u64,
    pub(super) status: ExitStatus,
    /// The message with which the scenario has called `failed`.
    pub(super) failed_expectation: Option<String>,
    /// When the user's command ran.
    pub(super) command: Range<Duration>,
    /// When the check began to end the faults that the command had left.
    pub(super) faults_ended: Duration,
    /// When the wait for the nodes ended.
    pub(super) ended: Duration,
    pub(super) nodes: Vec<NodeState>,
    /// Why a fault could not be ended, or a node not be started.
    pub(super) launch_error: Option<String>,
}

impl Run {
    /// Returns the calls, without the records that only describe a client's state.
    pub(super) fn operations(&self) -> impl Iterator<Item = &Record> + Clone {
        self.history.records.iter().filter(|call| call.is_api_call())
    }

    pub(super) fn unexplained_exits(&self) -> impl Iterator<Item = &NodeExit> {
        self.exits.iter().filter(|exit| exit.explanation.is_none())
    }
}

/// Returns the value of [`Run::leaders`].
pub(super) fn leaders(nodes: &[NodeObservations]) -> Vec<(u64, Range<Duration>)> {
    let spans = (1..).zip(nodes).flat_map(|(node, seen)| seen.leading.iter().map(move |span| (node, span.clone())));
    let mut leaders: Vec<_> = spans.collect();
    leaders.sort_by_key(|(_, span)| span.start);
    leaders
}

/// Returns whether this is an operation that the cluster carried out or denied.
pub(super) fn has_result(call: &Record) -> bool {
    call.is_api_call() && !matches!(call.response, Response::Unknown | Response::Failed { .. })
}

pub(super) fn since_start(moment: Moment) -> Duration {
    Duration::from_nanos(moment.0)
}

/// Converts a time that another process has read from the wall clock. Any time before the run becomes 0.
pub(super) fn from_wall_clock(time: SystemTime, start: Moment) -> Duration {
    start.elapsed().saturating_sub(time.elapsed().unwrap_or_default())
}

pub(super) fn length(span: &Range<Duration>) -> Duration {
    span.end.saturating_sub(span.start)
}
