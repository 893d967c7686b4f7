//! Counts calls, and reports what the nodes have counted.

mod counting;
mod latency;
mod metrics_labels;
mod steps;
mod top;
mod tracked;
mod trends;

pub(crate) use self::counting::CountedCall;
pub(super) use self::counting::principal_name;
pub(super) use self::latency::Totals;
pub(super) use self::trends::take_reading;
