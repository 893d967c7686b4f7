//! Each check fails on a history that violates it.

use std::collections::BTreeMap;

use leasehold_state_machine::{
    Event, EventKind, FencingToken, GrantOutcome, LeaseId, LogTime, LossReason, Mode, RequestId, Revision,
};
use leasehold_testkit::clock::Moment;
use serde_json::json;

use super::call::OwnerResponse::{Applied, Denied, HeldBy, HoldCount, NoHolder, NotHeld};
use super::call::{Action, Change, ClientKind, OwnerCall, OwnerRequest, OwnerResponse};
use super::checker::check;
use crate::timeline::{LockState, NAMESPACE, Timeline};

fn applied_at(index: u64) -> Moment {
    Moment(0).plus_ms(index)
}

/// A lock that is granted at index 10, renewed at 15, and ends at 20.
fn timeline(reason: LossReason) -> Timeline {
    let (lease, token, mode) = (LeaseId(1), FencingToken(1), Mode::Exclusive);
    let grants = [json!({ "name": "a", "mode": mode, "token": token })];
    let grant = json!({ "lease": lease, "grants": grants, "left_ms": 10, "confirm": false, "forced": 0 });
    let grant: GrantOutcome = serde_json::from_str(&grant.to_string()).unwrap();
    let request = RequestId { client: 1, counter: 1 };
    let granted = EventKind::Granted { request, attempt: 1, grant, owner: "me".into() };
    let ended = json!({
        "name": "a", "token": token, "mode": mode, "lease": lease, "owner": "me", "reason": reason, "note": "",
    });
    let ended = serde_json::from_str(&json!({ "Lost": ended }).to_string()).unwrap();
    let event = |index, kind| Event {
        revision: Revision { index, ordinal: 0 },
        time: LogTime(index),
        namespace: NAMESPACE.into(),
        kind,
    };
    let states = [(0, LockState::Free), (10, LockState::Held { owner: "me".into(), count: 1 }), (20, LockState::Free)];
    Timeline {
        events: vec![event(10, granted), event(20, ended)],
        renewals: vec![(15, lease)],
        states: BTreeMap::from([("a".into(), states.into())]),
    }
}

/// A call during which only the entry at `index` takes effect.
fn call(action: Action, index: u64, response: Option<OwnerResponse>) -> OwnerCall {
    OwnerCall {
        kind: ClientKind::RedisString,
        request: OwnerRequest { id: 0, action, lock: "a".into(), owner: "me".into(), ttl_ms: 10 },
        sent_at: applied_at(index - 1),
        sent_index: index - 1,
        is_in_doubt: response.is_none(),
        response: response.map(|response| (response, index)),
        is_on_lagging_node: false,
    }
}

#[test]
fn each_kind_of_violation_is_detected() {
    use LossReason::{Cancelled, Expired, Forced, Released};
    for (reason, action, index, response, expected) in [
        (Released, Action::Unlock, 20, Some(Applied(Change::Unlocked(0))), ""),
        (Released, Action::Unlock, 21, Some(Applied(Change::Unlocked(0))), "C6 C7"),
        (Released, Action::Unlock, 20, Some(NotHeld), "C7"),
        (Released, Action::Unlock, 12, None, ""),
        (Released, Action::Unlock, 21, None, "C7"),
        (Forced, Action::Extend, 15, Some(Applied(Change::Extended)), ""),
        (Forced, Action::Extend, 16, Some(Applied(Change::Extended)), "C6"),
        (Expired, Action::Extend, 15, Some(Applied(Change::Extended)), "C4"),
        (Cancelled, Action::Extend, 15, Some(Applied(Change::Extended)), "C4"),
        (Expired, Action::Lock, 12, Some(Applied(Change::Locked(1))), "C6"),
        (Expired, Action::Lock, 20, Some(Denied), ""),
        (Expired, Action::Lock, 21, Some(Denied), "C3"),
        (Expired, Action::Unlock, 12, Some(NotHeld), "C3"),
        (Expired, Action::Read, 20, Some(HeldBy("me".into())), ""),
        (Expired, Action::Read, 21, Some(HeldBy("me".into())), "C12"),
        (Expired, Action::Read, 11, Some(NoHolder), "C12"),
        (Expired, Action::Read, 11, Some(HoldCount(2)), "C12"),
    ] {
        let calls = [call(Action::Lock, 10, Some(Applied(Change::Locked(1)))), call(action, index, response)];
        let (violations, _) = check(&calls, &timeline(reason), &applied_at);
        let invariants: Vec<_> = violations.iter().filter_map(|violation| violation.split([':', ' ']).next()).collect();
        assert_eq!(invariants.join(" "), expected, "{reason:?}, {:?}", calls[1]);
    }
}
