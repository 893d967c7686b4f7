//! Generates the commands of holds, and of the `Lock` calls that serve them.

use std::num::NonZeroU64;

use leasehold_state_machine::{
    AbandonedHold, Acquire, EndHold, Hold, LeaseRequest, LockCall, LockCallId, LockRequest, Mode, Operation, RequestId,
    UNSERVED_MS_MAX, Wait,
};

use super::generate::{CommandHistory, LOCK_NAMES, NAMESPACES, pick_grant};
use crate::choices::Choices;

const HOLD_COUNT: u8 = 6;

pub fn gen_hold_operation(choices: &mut Choices<'_>, history: &CommandHistory) -> Operation {
    let token = choices.one_in(6).then(|| pick_grant(choices, history).2);
    match choices.byte_below(8) {
        0..=4 => {
            let acquire = gen_acquire(choices);
            let call = (!choices.one_in(4)).then(|| LockCall {
                id: pick_call_id(choices),
                node: choices.next_u64(1..=2) as u32,
                is_resumed: choices.one_in(4),
            });
            Operation::Hold(Hold { acquire, token, call })
        }
        5 => {
            let request = hold_id(choices.byte_below(HOLD_COUNT));
            Operation::EndHold(EndHold { request, exit_status: choices.pick(&[None, Some(0), Some(1)]), token })
        }
        _ => Operation::AbandonHolds((0..choices.byte_below(4)).map(|_| gen_abandoned_hold(choices)).collect()),
    }
}

/// Other commands reach these ids too, because they use the same client and small counters.
fn hold_id(number: u8) -> RequestId {
    RequestId { client: 0, counter: u64::from(number) + 1 }
}

fn pick_call_id(choices: &mut Choices<'_>) -> LockCallId {
    LockCallId(NonZeroU64::MIN.saturating_add(choices.next_u64(0..=1)))
}

fn gen_abandoned_hold(choices: &mut Choices<'_>) -> AbandonedHold {
    let request = hold_id(choices.byte_below(HOLD_COUNT));
    AbandonedHold { request, call: (!choices.one_in(4)).then(|| pick_call_id(choices)) }
}

/// The fields that all requests of a hold must share are derived from its number.
fn gen_acquire(choices: &mut Choices<'_>) -> Acquire {
    let number = choices.byte_below(HOLD_COUNT);
    let names = [&LOCK_NAMES[..1], &LOCK_NAMES[..1], &LOCK_NAMES[..2]][usize::from(number % 3)];
    let duration_ms = |choices: &mut Choices<'_>| choices.next_u64(100..=3 * UNSERVED_MS_MAX);
    Acquire {
        request: hold_id(number),
        attempt: if choices.one_in(4) { choices.next_u32(1..=3) } else { 0 },
        namespace: NAMESPACES[0].to_owned(),
        locks: names.iter().map(|name| LockRequest { name: (*name).to_owned(), mode: Mode::Exclusive }).collect(),
        owner: "o".to_owned(),
        lease: LeaseRequest::Hold { ttl_ms: duration_ms(choices) },
        wait: if choices.one_in(4) { Wait::Try } else { Wait::For { wait_ms: duration_ms(choices) } },
        min_hold_ms: if number >= 4 { 400 } else { 0 },
        ..Acquire::default()
    }
}
