//! JSON for deadlock cycles.

use leasehold_proto::v1::DeadlockStep;
use serde::Serialize;

use crate::non_empty;

/// One waiter in a deadlock cycle.
#[derive(Debug, Serialize)]
pub struct DeadlockStepJson<'a> {
    session: &'a str,
    actor: Option<&'a str>,
    owner: &'a str,
    waits_for: &'a str,
}

impl<'a> From<&'a DeadlockStep> for DeadlockStepJson<'a> {
    fn from(step: &'a DeadlockStep) -> Self {
        let DeadlockStep { session, actor, owner, name } = step;
        Self { session, actor: non_empty(actor), owner, waits_for: name }
    }
}
