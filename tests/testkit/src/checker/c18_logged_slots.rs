//! C18 in the log: clients receive the slot that the reference model assigns.

use super::facts::Facts;
use super::report::{Invariant::C18, Report};
use crate::history::Response;

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    for (token, record) in facts.acquires() {
        let (lock, &Response::Granted { slot, .. }) = (&record.lock, &record.response) else { continue };
        let replayed = facts.replay.as_ref().and_then(|replay| replay.grant(token));
        if let Some(expected) = replayed.map(|grant| grant.slot).filter(|expected| expected.or(slot).is_some()) {
            report.check(C18, slot == expected, || {
                format!("{lock}: token {token} was returned with slot {slot:?}, but has {expected:?} in the log")
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use leasehold_state_machine::{LeaseId, Mode, Outcome};

    use super::super::fixture::{Fixture, acquire_op_with, granted_outcome_with};
    use super::C18;
    use crate::history::observed_mode;

    const PERMIT: Mode = Mode::Permits { permits: 1, limit: 2 };

    #[test]
    fn slot_missing_from_response_is_detected() {
        let acquire = acquire_op_with("a", 1, 1, None, |acquire| acquire.locks[0].mode = PERMIT);
        let Outcome::Granted(mut granted) = granted_outcome_with("a", 1, PERMIT, LeaseId(1), 1_000) else {
            unreachable!()
        };
        Arc::make_mut(&mut granted.grants)[0].slots = vec![0];
        let log =
            Fixture::default().log_bootstrap().log_entry(10, acquire, Outcome::Granted(granted)).finish_node_log(1);
        let granted = log.with_custom_grant("a", 1, 0, 100, |acquire| acquire.mode = observed_mode(PERMIT));
        granted.clone().replace_last_slot_and_min_hold(Some(0), 0).assert_holds_with_valid_log(C18);
        granted.replace_last_slot_and_min_hold(None, 0).assert_violated(C18, &["slot None", "Some(0) in the log"]);
    }
}
