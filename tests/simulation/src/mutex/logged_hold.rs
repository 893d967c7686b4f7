//! What the log shows of the hold behind a `Lock` call.

use std::collections::BTreeMap;

use leasehold_state_machine::{Event, EventKind, LeaseId, LossReason, RequestId};

#[derive(Debug, Clone, Default)]
pub(super) struct LoggedHold {
    /// When the hold was queued or granted. There are several if its queue position expired in between.
    pub(super) spans: Vec<Span>,
    pub(super) grant: Option<LoggedGrant>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) first_index: u64,
    /// The index of the entry that ended the wait or the grant, and why.
    pub(super) end: Option<(u64, LossReason)>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct LoggedGrant {
    pub(super) index: u64,
    pub(super) token: u64,
    pub(super) request: RequestId,
    pub(super) lease: LeaseId,
    pub(super) slot: Option<u32>,
}

impl LoggedHold {
    /// Returns the end of the last wait, or of the grant that followed it.
    pub(super) fn end(&self) -> Option<(u64, LossReason)> {
        self.spans.last()?.end
    }

    fn begin_span(&mut self, first_index: u64) {
        if self.spans.last().is_none_or(|span| span.end.is_some()) {
            self.spans.push(Span { first_index, end: None });
        }
    }
}

/// Groups the events by owner. The result is meaningful only for owners with a single request.
pub(super) fn holds_by_owner(events: &[Event]) -> BTreeMap<&str, LoggedHold> {
    let mut holds: BTreeMap<&str, LoggedHold> = BTreeMap::new();
    for event in events {
        let index = event.revision.index;
        match &event.kind {
            EventKind::Queued { owner, .. } => holds.entry(owner).or_default().begin_span(index),
            EventKind::Granted { request, grant, owner, .. } => {
                let (hold, lock) = (holds.entry(owner).or_default(), &grant.grants[0]);
                let (token, request, lease, slot) = (lock.token.0, *request, grant.lease, lock.slot);
                hold.begin_span(index);
                hold.grant = Some(LoggedGrant { index, token, request, lease, slot });
            }
            EventKind::WaitEnded { owner, reason, .. } | EventKind::GrantEnded { owner, reason, .. } => {
                if let Some(span) = holds.entry(owner).or_default().spans.last_mut() {
                    span.end = Some((index, *reason));
                }
            }
            _ => {}
        }
    }
    holds
}
