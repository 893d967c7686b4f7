//! What the log shows of the hold behind a `Lock` request.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_reference::Model;
use leasehold_state_machine::{
    Event, EventKind, GrantOutcome, LEVEL_LOCK_CALLS, LeaseId, LossReason, Operation, Outcome, RequestId,
};
use leasehold_testkit::dump::DumpEntry;

use super::call::OWNER_PREFIX;

#[derive(Debug, Clone, Default)]
pub(super) struct LoggedHold {
    /// There are several if the hold was repeated after its wait or an unconfirmed grant had ended.
    pub(super) spans: Vec<Span>,
    /// Whether the format level lets nodes clean up after a call with an id.
    pub(super) has_cleanup: bool,
    /// The longest log time for which the hold lasted as an abandoned wait or an unconfirmed grant.
    pub(super) unserved_ms_max: u64,
}

/// A time during which the hold was queued or granted, or first one and then the other.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Span {
    pub(super) first_index: u64,
    pub(super) was_wait_abandoned: bool,
    pub(super) grant: Option<LoggedGrant>,
    /// The index of the entry that ended the wait or the grant, and why.
    pub(super) end: Option<(u64, LossReason)>,
    /// The log time at which the wait was abandoned or granted, unless a command has repeated the hold since.
    pub(super) unserved_since: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct LoggedGrant {
    pub(super) index: u64,
    pub(super) token: u64,
    pub(super) request: RequestId,
    pub(super) lease: LeaseId,
    pub(super) slot: Option<u32>,
    /// The last entry in which the grant was the outcome of a command.
    pub(super) renewed_index: Option<u64>,
    /// The latest deadline that the lease has had, in log time.
    pub(super) deadline_max: u64,
    /// The last entry after which the lease had an earlier deadline than that.
    pub(super) shortened_index: Option<u64>,
}

impl LoggedGrant {
    pub(super) fn new(index: u64, token: u64, request: RequestId, lease: LeaseId) -> Self {
        Self { index, token, request, lease, slot: None, renewed_index: None, deadline_max: 0, shortened_index: None }
    }
}

impl Span {
    pub(super) fn has_token(&self, token: Option<u64>) -> bool {
        self.grant.is_some_and(|grant| Some(grant.token) == token)
    }

    /// Returns why the span ended, if it had by `index`.
    pub(super) fn end_reason_by(&self, index: u64) -> Option<LossReason> {
        self.end.filter(|(ended, _)| *ended <= index).map(|(_, reason)| reason)
    }
}

impl LoggedHold {
    pub(super) fn span_of(&self, token: Option<u64>) -> Option<&Span> {
        self.spans.iter().find(|span| span.has_token(token))
    }

    fn open_span(&mut self, first_index: u64) -> &mut Span {
        if self.spans.last().is_none_or(|span| span.end.is_some()) {
            self.spans.push(Span { first_index, ..Span::default() });
        }
        self.spans.last_mut().expect("a span is open")
    }

    fn record_renewal(&mut self, granted: &GrantOutcome, entry: &DumpEntry) {
        let mut grants = self.spans.iter_mut().filter_map(|span| span.grant.as_mut());
        if let Some(grant) = grants.find(|grant| grant.lease == granted.lease) {
            grant.renewed_index = Some(entry.index);
            grant.deadline_max = grant.deadline_max.max(entry.now + granted.left_ms);
        }
    }

    /// Records the state of an open span after an entry.
    fn record_state(&mut self, entry: &DumpEntry, previous_time: u64, model: &Model) {
        self.has_cleanup = model.level() >= LEVEL_LOCK_CALLS;
        let Some(span) = self.spans.last_mut().filter(|span| span.end.is_none()) else { return };
        if let Some(grant) = &mut span.grant {
            let deadline = entry.now + model.lease_left_ms(grant.lease).expect("a grant has a lease");
            grant.deadline_max = grant.deadline_max.max(deadline);
            if deadline < grant.deadline_max {
                grant.shortened_index = Some(entry.index);
            }
            span.unserved_since = span.unserved_since.or(Some(entry.now)).filter(|_| grant.renewed_index.is_none());
        }
        // The work per entry is bounded, so an expiry may have to wait for the next one.
        let unserved_ms = span.unserved_since.map_or(0, |since| previous_time.saturating_sub(since));
        self.unserved_ms_max = self.unserved_ms_max.max(unserved_ms);
    }
}

/// Follows the holds of all rounds through the log.
#[derive(Default)]
pub(crate) struct LoggedHolds {
    by_owner: BTreeMap<Arc<str>, LoggedHold>,
    /// The owners of the holds that are queued or granted, or were during the current entry.
    active: BTreeMap<RequestId, Arc<str>>,
    /// The log time of the previous entry.
    previous_time: u64,
}

impl LoggedHolds {
    pub(super) fn get(&self, owner: &str) -> Option<&LoggedHold> {
        self.by_owner.get(owner)
    }

    /// `model` must have applied the entry.
    pub(crate) fn record_entry(&mut self, entry: &DumpEntry, events: &[Event], model: &Model) {
        events.iter().for_each(|event| self.record_event(entry.index, &event.kind));
        for (command, outcome) in entry.commands.iter().zip(&entry.outcomes) {
            self.record_command(entry, &command.operation, outcome);
        }
        self.active.retain(|_, owner| {
            let hold = self.by_owner.get_mut(owner).expect("an active hold is recorded");
            hold.record_state(entry, self.previous_time, model);
            hold.spans.last().is_some_and(|span| span.end.is_none())
        });
        self.previous_time = entry.now;
    }

    fn record_event(&mut self, index: u64, event: &EventKind) {
        match event {
            EventKind::Queued { request, owner, .. } | EventKind::Granted { request, owner, .. }
                if owner.starts_with(OWNER_PREFIX) =>
            {
                self.active.insert(*request, Arc::clone(owner));
                let span = self.by_owner.entry(Arc::clone(owner)).or_default().open_span(index);
                if let EventKind::Granted { grant, .. } = event {
                    let logged = LoggedGrant::new(index, grant.grants[0].token.0, *request, grant.lease);
                    span.grant = Some(LoggedGrant { slot: grant.grants[0].slots.first().copied(), ..logged });
                }
            }
            EventKind::WaitEnded { owner, reason, .. } | EventKind::GrantEnded { owner, reason, .. } => {
                if let Some(span) = self.by_owner.get_mut(owner).and_then(|hold| hold.spans.last_mut()) {
                    span.end = Some((index, *reason));
                }
            }
            _ => {}
        }
    }

    fn record_command(&mut self, entry: &DumpEntry, operation: &Operation, outcome: &Outcome) {
        match (operation, outcome) {
            (Operation::Hold(command), Outcome::Granted(granted)) => {
                if let Some(hold) = self.active_hold(command.acquire.request) {
                    hold.record_renewal(granted, entry);
                }
            }
            (Operation::Hold(command), Outcome::Queued(_)) => {
                if let Some(span) = self.last_span(command.acquire.request) {
                    span.unserved_since = None;
                }
            }
            (Operation::AbandonHolds(holds), Outcome::Done) => {
                for hold in holds {
                    if let Some(span) = self.last_span(hold.request).filter(|span| span.grant.is_none()) {
                        span.was_wait_abandoned = true;
                        span.unserved_since.get_or_insert(entry.now);
                    }
                }
            }
            _ => {}
        }
    }

    fn active_hold(&mut self, request: RequestId) -> Option<&mut LoggedHold> {
        self.by_owner.get_mut(self.active.get(&request)?)
    }

    fn last_span(&mut self, request: RequestId) -> Option<&mut Span> {
        self.active_hold(request)?.spans.last_mut()
    }
}
