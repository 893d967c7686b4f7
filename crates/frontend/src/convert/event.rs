//! Converts state machine events to watch events.

use leasehold_proto::v1::{EventType, WatchEvent};
use leasehold_state_machine::{Event, EventKind, LossReason, Mode};

use super::{WireMode, loss_reason, revision, wire_mode};

/// Appends one watch event for each lock of `event` whose name passes `name_filter`.
///
/// Session events have no lock name. Leases other than sessions appear only in the events of their grants.
pub(crate) fn push_watch_events(event: &Event, name_filter: impl Fn(&str) -> bool, out: &mut Vec<WatchEvent>) {
    let base = |kind: EventType, name: &str, owner: &str| WatchEvent {
        revision: Some(revision(event.revision)),
        at_ms: event.time.0,
        namespace: event.namespace.to_string(),
        r#type: kind.into(),
        name: name.to_owned(),
        lease: event.kind.lease().map(|lease| lease.to_string()).unwrap_or_default(),
        owner: owner.to_owned(),
        ..Default::default()
    };
    let wire_reason = |reason: &LossReason| loss_reason(Some(*reason)).into();
    match &event.kind {
        EventKind::Granted { grant, owner, .. } => {
            for lock in grant.grants.iter().filter(|lock| name_filter(&lock.name)) {
                let base = with_mode(base(EventType::Granted, &lock.name, owner), lock.mode);
                out.push(WatchEvent { token: lock.token.0, ..base });
            }
        }
        EventKind::Queued { locks, owner, .. } => {
            let locks = locks.iter().filter(|lock| name_filter(&lock.name));
            out.extend(locks.map(|lock| with_mode(base(EventType::Queued, &lock.name, owner), lock.mode)));
        }
        EventKind::WaitEnded { reason, names, owner, .. } => {
            for name in names.iter().filter(|name| name_filter(name)) {
                out.push(WatchEvent { reason: wire_reason(reason), ..base(EventType::WaitEnded, name, owner) });
            }
        }
        EventKind::GrantEnded { name, token, mode, owner, reason, note, reserved_ms, .. } if name_filter(name) => {
            let base = with_mode(base(loss_event_type(*reason), name, owner), *mode);
            out.push(WatchEvent {
                token: token.0,
                reason: wire_reason(reason),
                note: note.clone(),
                reserved_ms: *reserved_ms,
                ..base
            });
        }
        EventKind::Converted { name, old_token, token, mode, owner, .. } if name_filter(name) => {
            let base = with_mode(base(EventType::Converted, name, owner), *mode);
            out.push(WatchEvent { token: token.0, replaced: old_token.0, ..base });
        }
        EventKind::ValueSet { name, token, version, value, .. } if name_filter(name) => {
            let base = base(EventType::ValueSet, name, "");
            out.push(WatchEvent { token: token.0, version: *version, value: value.to_vec(), ..base });
        }
        EventKind::SessionOpened { owner, .. } => out.push(base(EventType::SessionOpened, "", owner)),
        EventKind::SessionEnded { owner, reason, .. } => {
            out.push(WatchEvent { reason: wire_reason(reason), ..base(EventType::SessionLost, "", owner) });
        }
        EventKind::GrantEnded { .. }
        | EventKind::Converted { .. }
        | EventKind::ValueSet { .. }
        | EventKind::WaitAbandoned { .. } => {}
    }
}

fn loss_event_type(reason: LossReason) -> EventType {
    match reason {
        LossReason::Released => EventType::Released,
        LossReason::Expired => EventType::Expired,
        LossReason::Forced => EventType::ForceReleased,
        LossReason::Cancelled | LossReason::LeaseClosed | LossReason::Converted => EventType::Lost,
    }
}

fn with_mode(event: WatchEvent, mode: Mode) -> WatchEvent {
    let WireMode { mode, permits, limit } = wire_mode(mode);
    WatchEvent { mode, permits, limit, ..event }
}
