//! Fingerprints the parts of the state that affect future behavior.

use std::hash::{DefaultHasher, Hash, Hasher};

use leasehold_state_machine::{HEADER_KEY, LeaseId, LossReason, codec};

use super::machine_state::{EPOCH_MS, log_time};
use super::scenario::Scenario;

/// A 128-bit hash built from two 64-bit hashers.
#[derive(Default)]
pub(super) struct Hasher128(DefaultHasher, DefaultHasher);

impl Hasher128 {
    pub(super) fn update(&mut self, value: &impl Hash) {
        value.hash(&mut self.0);
        (1_u8, value).hash(&mut self.1);
    }

    pub(super) fn finish(&self) -> u128 {
        u128::from(self.0.finish()) << 64 | u128::from(self.1.finish())
    }
}

const LEASE_TAG: u8 = 2;
/// Key tags of the rows that record how grants and leases ended.
const LOST_GRANT_TAG: u8 = 7;
const LEASE_END_TAG: u8 = 8;
const RELEASED_TOKENS_TAG: u8 = 12;

/// Hashes only what affects future behavior within the scenario, so that more states compare equal:
///
/// - From the header, only log time is included. The other counters only allocate new IDs.
/// - The reasons why grants and leases ended are omitted, because they are only reported. Ended leases are still
///   included, because an ended session cannot be reopened.
/// - Renewal counts are reduced to whether the lease was renewed. They matter only for exact renewals, which the model
///   never sends.
/// - All log times in the past are treated as equal, as are all times after the end of the scenario. The time of a
///   grant determines the end of its minimum hold, but the ghost state distinguishes those.
pub(super) fn fingerprint(scenario: &Scenario, rows: &[(Vec<u8>, Vec<u8>)], step: u8) -> u128 {
    let mut hash = Hasher128::default();
    hash.update(&step);
    for (key, value) in rows {
        match key.as_slice() {
            HEADER_KEY | [LOST_GRANT_TAG | RELEASED_TOKENS_TAG, ..] => {}
            [LEASE_TAG, ..] => hash.update(&(key, zero_irrelevant_times(scenario, &cap_renewal_count(value), step))),
            [LEASE_END_TAG, ..] => hash.update(&decode_ended_leases(value)),
            _ => hash.update(&(key, zero_irrelevant_times(scenario, value, step))),
        }
    }
    hash.finish()
}

/// Returns the lease IDs in a row of lease end records.
fn decode_ended_leases(row: &[u8]) -> Vec<LeaseId> {
    let ends: Vec<(LeaseId, (u64, LossReason))> = codec::decode(row).expect("a valid row of ended leases");
    let mut leases: Vec<LeaseId> = ends.into_iter().map(|(lease, _)| lease).collect();
    leases.sort_unstable();
    leases
}

/// Re-encodes a lease row with its renewal count capped at one.
fn cap_renewal_count(row: &[u8]) -> Vec<u8> {
    /// Namespace, TTL, deadline, renewal state, force-release count and session.
    type LeaseRow = (String, u64, u64, u32, u32, Option<(String, String, u64, u64)>);
    /// The tag of the sole call, and its ID.
    type Tail = (u8, Option<u64>);
    const RENEWAL_STATE_MAX: u32 = 2;
    const HOLD_BIT: u32 = 1 << 31;
    let untagged = codec::decode::<LeaseRow>(row).map(|lease| (lease, Tail::default()));
    let (mut lease, tail) = untagged.or_else(|_| codec::decode(row)).expect("a valid lease row");
    lease.3 = (lease.3 & HOLD_BIT) | (lease.3 & !HOLD_BIT).min(RENEWAL_STATE_MAX);
    codec::encode(&(lease, tail))
}

/// Zeroes the log times in the row that are in the past or after the end of the scenario. They are found by their
/// encoding: a u64 of this magnitude is a marker byte followed by four little-endian bytes.
fn zero_irrelevant_times(scenario: &Scenario, row: &[u8], step: u8) -> Vec<u8> {
    const U32_VARINT_MARKER: u8 = 252;
    const DAY_MS: u64 = 24 * 60 * 60 * 1000;
    let mut row = row.to_vec();
    let (now, end) = (log_time(scenario, step).0, log_time(scenario, scenario.steps_max).0);
    for offset in 0..row.len().saturating_sub(4) {
        let &[U32_VARINT_MARKER, a, b, c, d] = &row[offset..offset + 5] else { continue };
        let time = u64::from(u32::from_le_bytes([a, b, c, d]));
        // When expiries can be deferred, the order of past deadlines matters.
        let is_past = (EPOCH_MS..now).contains(&time) && !scenario.defers_expiries();
        if is_past || (end + 1..EPOCH_MS + DAY_MS).contains(&time) {
            row[offset + 1..offset + 5].fill(0);
        }
    }
    row
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{CloseLease, Command, Operation, Renew, RenewLease, StateMachine};

    use super::super::client::CallId;
    use super::super::machine_state::{apply, initial_state};
    use super::super::message::{Message, MessageKind, session_id};
    use super::super::scenario::{AcquirePlan, ClientPlan, EXCLUSIVE, LOCK_A};
    use super::super::view::MachineView;
    use super::*;
    use crate::run::Context;

    /// One client holds the lock in a session, and another is denied.
    fn sample_run() -> Context {
        let holder = ClientPlan::with_session(3, vec![AcquirePlan::in_session(&[(LOCK_A, EXCLUSIVE)], 0)]);
        let denied = ClientPlan::without_session(vec![AcquirePlan::with_dedicated_lease(&[(LOCK_A, EXCLUSIVE)], 1, 0)]);
        Context::new(Scenario::new("essence", 5, vec![holder, denied]))
    }

    fn acquire(client: u8) -> Message {
        let call = CallId { attempt: 1, duplicate_index: 0 };
        let kind = MessageKind::Acquire {
            client,
            task: 0,
            acquire_index: 0,
            counter: 1,
            call,
            lowest_unanswered: 0,
            converted_token: None,
        };
        Message { sent_at: 0, kind }
    }

    /// Returns the state machine after applying each message at its step.
    fn replay_messages(run: &Context, messages: &[(u8, Message)]) -> StateMachine {
        let mut machine = initial_state(run).to_machine(&run.scenario);
        for (step, message) in messages {
            let command = message.to_command(&run.scenario, &MachineView::default());
            apply(&mut machine, log_time(&run.scenario, *step), vec![command]);
        }
        machine
    }

    fn apply_operation(run: &Context, machine: &mut StateMachine, step: u8, operation: Operation) {
        let command = Command::new(operation);
        apply(machine, log_time(&run.scenario, step), vec![command]);
    }

    fn row_tags(machine: &mut StateMachine) -> Vec<u8> {
        machine.to_rows().iter().map(|(key, _)| key[0]).collect()
    }

    /// Checks that the tag constants match the state machine's row keys.
    #[test]
    fn excluded_tags_match_loss_and_lease_end_rows() {
        let run = sample_run();
        let mut machine = replay_messages(&run, &[(0, acquire(0))]);
        let held = row_tags(&mut machine);
        assert!(!held.contains(&LOST_GRANT_TAG) && !held.contains(&LEASE_END_TAG), "{held:?}");
        apply_operation(&run, &mut machine, 0, Operation::CloseLease(CloseLease { lease: session_id(0) }));
        let rows = machine.to_rows();
        let lost: Vec<_> = rows.iter().filter(|(key, _)| key[0] >= LOST_GRANT_TAG).collect();
        let [(loss, loss_value), (end, ends)] = lost.as_slice() else { panic!("{lost:?}") };
        assert_eq!((loss.as_slice(), end[0]), (b"\x07\0\0\0\0\0\0\0\x01".as_slice(), LEASE_END_TAG));
        assert!(loss_value.windows(7).any(|text| text == b"model\0a"), "{loss_value:?}");
        assert_eq!(decode_ended_leases(ends), [session_id(0)]);
    }

    /// Extending a tombstone beyond the end of the scenario does not change the fingerprint, but moving a lease
    /// deadline does.
    #[test]
    fn fingerprint_ignores_times_beyond_end_of_scenario() {
        let run = sample_run();
        let fingerprint_of = |machine: &mut StateMachine| {
            apply_operation(&run, machine, 2, Operation::Tick);
            fingerprint(&run.scenario, &machine.to_rows(), 2)
        };
        let mut once = replay_messages(&run, &[(0, acquire(0)), (0, acquire(1))]);
        let mut twice = replay_messages(&run, &[(0, acquire(0)), (0, acquire(1)), (1, acquire(1))]);
        let (first, again) = (fingerprint_of(&mut once), fingerprint_of(&mut twice));
        assert_ne!(once.to_rows(), twice.to_rows());
        assert_eq!(first, again);

        let renew = RenewLease { lease: session_id(0), ttl_ms: None, exact_for_token: None };
        apply_operation(&run, &mut twice, 2, Operation::Renew(Renew { leases: vec![renew], all_or_nothing: false }));
        assert_ne!(fingerprint_of(&mut twice), first, "a renewal should change the fingerprint");
    }
}
