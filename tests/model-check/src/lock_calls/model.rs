//! The states and actions of the calls, and the invariants that hold for them.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;

use leasehold_state_machine::{EventKind, GrantOutcome, LossReason, Outcome, Rejection, RequestView};
use stateright::{Model, Path, Property};

use super::RepeatedLockPlan;
use super::machines::{Applied, INITIAL_MACHINE, MachineId, Machines};
use super::message::{LockKind, Message, REQUEST};
use crate::checker::SAFETY_PROPERTY;
use crate::coverage::CoveragePoint;
use crate::invariant::{Invariant, Violation};
use crate::run::Context;
use crate::seeded::SeededBug;

const CALL_COUNT: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Call {
    NotStarted,
    Running {
        has_waited: bool,
    },
    /// The call has a grant that is valid through the step `valid_until`. It has returned the grant, unless it breaks
    /// off or refreshes the grant later. One variant covers both cases, because returning sends no message.
    Granted {
        token: u64,
        valid_until: u8,
        has_waited: bool,
    },
    /// The call has failed or broken off, and its node may abandon the hold.
    Ended,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct State {
    machine: MachineId,
    now: u8,
    calls: [Call; CALL_COUNT as usize],
    /// The commands that the calls have sent. A copy replaces an earlier one, which can do nothing more.
    sent: BTreeSet<Message>,
    /// How many commands the competitor has sent. It alternates between locking and unlocking.
    competitor_commands: u8,
    /// Whether an `Unlock` has been applied.
    is_unlocked: bool,
    violation: Option<Violation>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Send {
        call: u8,
        kind: LockKind,
    },
    BreakOff {
        call: u8,
    },
    /// `recipient` is the call that receives the outcome, if any.
    Apply {
        message: Message,
        recipient: Option<u8>,
    },
    Tick,
}

pub(crate) struct LockCallModel {
    context: Arc<Context>,
    plan: RepeatedLockPlan,
    machines: Machines,
}

impl Model for LockCallModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            machine: INITIAL_MACHINE,
            now: 0,
            calls: [Call::NotStarted; CALL_COUNT as usize],
            sent: BTreeSet::new(),
            competitor_commands: 0,
            is_unlocked: false,
            violation: None,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        (0..CALL_COUNT).for_each(|call| self.add_call_actions(state, call, actions));
        actions.extend(state.sent.iter().map(|message| apply(*message)));
        actions.extend([Message::Abandon { call: None }, Message::Unlock { token: None }].map(apply));
        let counter = state.competitor_commands / 2 + 1;
        if counter <= self.plan.competitor_uses {
            let commands = [Message::CompetitorLock { counter }, Message::CompetitorUnlock { counter }];
            actions.push(apply(commands[usize::from(state.competitor_commands % 2)]));
        }
        if state.now < self.context.scenario.steps_max {
            actions.push(Action::Tick);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Send { call, kind } => self.send(&mut next, call, kind),
            Action::BreakOff { call } => next.calls[usize::from(call)] = Call::Ended,
            Action::Apply { message, recipient } => self.apply_entry(&mut next, Some(message), recipient)?,
            Action::Tick => self.apply_entry(&mut next, None, None)?,
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(SAFETY_PROPERTY, |_, state: &State| state.violation.is_none())]
    }
}

fn apply(message: Message) -> Action {
    Action::Apply { message, recipient: None }
}

impl LockCallModel {
    pub(crate) fn new(context: Arc<Context>, plan: RepeatedLockPlan) -> Self {
        Self { machines: Machines::new(&context.scenario), context, plan }
    }

    fn has_bug(&self, bug: SeededBug) -> bool {
        self.context.scenario.seeded_bug == Some(bug)
    }

    fn add_call_actions(&self, state: &State, call: u8, actions: &mut Vec<Action>) {
        let kinds = std::iter::once(LockKind::Wait).chain(self.plan.may_try.then_some(LockKind::Try));
        let sends = kinds.map(|kind| Action::Send { call, kind });
        match state.calls[usize::from(call)] {
            // The calls are alike, so they start in order.
            Call::NotStarted if state.is_unlocked || state.calls[..usize::from(call)].contains(&Call::NotStarted) => {}
            Call::NotStarted => actions.extend(sends),
            Call::Running { has_waited } => {
                actions.extend(sends.filter(|_| has_waited));
                actions.push(Action::BreakOff { call });
                let is_own =
                    |message: &&Message| matches!(message, Message::Lock { call: sender, .. } if *sender == call);
                let received =
                    state.sent.iter().filter(|sent| is_own(sent) || self.has_bug(SeededBug::RespondsBeforeApply));
                actions.extend(received.map(|&message| Action::Apply { message, recipient: Some(call) }));
            }
            Call::Granted { token, .. } => {
                actions.extend([Action::BreakOff { call }, apply(Message::Unlock { token: Some(token) })]);
                actions
                    .extend(self.plan.may_refresh.then_some(Action::Send { call, kind: LockKind::Refresh { token } }));
            }
            Call::Ended => actions.push(apply(Message::Abandon { call: Some(call) })),
        }
    }

    fn send(&self, state: &mut State, call: u8, kind: LockKind) {
        let phase = &mut state.calls[usize::from(call)];
        let has_waited = matches!(phase, Call::Running { has_waited: true } | Call::Granted { has_waited: true, .. });
        *phase = Call::Running { has_waited };
        let copy_sent_at = |sent_at| Message::Lock { call, kind, is_resumed: has_waited, sent_at };
        for earlier in 0..state.now {
            state.sent.remove(&copy_sent_at(earlier));
        }
        state.sent.insert(copy_sent_at(if self.context.scenario.can_request_ids_expire() { state.now } else { 0 }));
    }

    /// Returns `None` if the entry exceeds the bounds of the scenario.
    fn apply_entry(&self, state: &mut State, message: Option<Message>, recipient: Option<u8>) -> Option<()> {
        let applied = match self.machines.apply(&self.context.scenario, &self.plan, state.machine, message) {
            Ok(applied) if applied.enqueue_count > self.plan.enqueues_max => return None,
            Ok(applied) => applied,
            Err(message) => {
                state.violation = Some(Violation { invariant: Invariant::StateMachineDoesNotPanic, message });
                return Some(());
            }
        };
        self.record_coverage(state, message, &applied);
        state.machine = applied.machine;
        match message {
            None => state.now += 1,
            Some(Message::Unlock { .. }) => state.is_unlocked = true,
            Some(Message::CompetitorLock { .. } | Message::CompetitorUnlock { .. }) => state.competitor_commands += 1,
            Some(Message::Lock { .. } | Message::Abandon { .. }) => {}
        }
        if let Some(call) = recipient.map(usize::from) {
            let has_waited = state.calls[call] == Call::Running { has_waited: true };
            state.calls[call] = match &applied.effects.outcomes[0] {
                Outcome::Granted(grant) => self.granted_call(state.now, grant, has_waited),
                Outcome::Queued(_) => Call::Running { has_waited: true },
                _ => Call::Ended,
            };
        }
        if self.has_bug(SeededBug::SkipsGrantConfirmation)
            && let RequestView::Granted { grant, .. } = &applied.request
        {
            let granted = self.granted_call(state.now, grant, true);
            state.calls =
                state.calls.map(|call| if call == (Call::Running { has_waited: true }) { granted } else { call });
        }
        state.violation = find_violation(state, &applied);
        Some(())
    }

    /// `Lock` returns the full TTL.
    fn granted_call(&self, now: u8, grant: &GrantOutcome, has_waited: bool) -> Call {
        let valid_until = (now + self.plan.ttl_steps).min(self.context.scenario.steps_max);
        Call::Granted { token: grant.grants[0].token.0, valid_until, has_waited }
    }

    fn record_coverage(&self, before: &State, message: Option<Message>, applied: &Applied) {
        let record = |point| self.context.coverage.record(point);
        let has_returned = |call: &Call| matches!(call, Call::Granted { token, .. } if applied.holders == [*token]);
        match (message, applied.effects.outcomes.first()) {
            (Some(Message::Abandon { call: Some(_) }), _) if before.calls.iter().any(has_returned) => {
                record(CoveragePoint::AbandonAfterOtherCallReturned);
            }
            (_, Some(Outcome::Ended(_))) if before.is_unlocked => record(CoveragePoint::AttemptAlreadyEnded),
            (_, Some(Outcome::Rejected(Rejection::DeadlineExceeded { .. }))) => {
                record(CoveragePoint::AttemptPastDeadline);
            }
            (Some(Message::Lock { kind: LockKind::Wait, .. }), Some(Outcome::Rejected(Rejection::NotHeld { .. }))) => {
                record(CoveragePoint::ResumedCallRejected);
            }
            _ => {}
        }
        let is_lock = matches!(message, Some(Message::Lock { .. }));
        for event in &applied.effects.events {
            match event.kind {
                EventKind::WaitAbandoned { .. } => record(CoveragePoint::WaitAbandoned),
                EventKind::Granted { request: REQUEST, .. } if !is_lock => record(CoveragePoint::GrantAfterWait),
                EventKind::GrantEnded { reason: LossReason::Cancelled, .. } if message.is_none() => {
                    // Only a competitor makes a call wait, and only a call that has ended abandons a grant.
                    if before.competitor_commands == 0 {
                        record(CoveragePoint::AbandonedGrantExpired);
                    } else if !before.calls.contains(&Call::Ended) {
                        record(CoveragePoint::UnconfirmedGrantExpired);
                    }
                }
                _ => {}
            }
        }
    }

    /// Returns the violation at the end of a path, and each action with the effects of its entry.
    pub(crate) fn counterexample(&self, path: Path<State, Action>) -> (Violation, String) {
        let violation = path.last_state().violation.clone().expect("the path ends in a violation");
        let mut text = String::new();
        for (number, (state, action)) in (1..).zip(path.into_vec()) {
            let Some(action) = action else { continue };
            let _ = writeln!(text, "  {number:>2}. [time {}] {action:?}", state.now);
            let message = match action {
                Action::Apply { message, .. } => Some(message),
                Action::Tick => None,
                Action::Send { .. } | Action::BreakOff { .. } => continue,
            };
            if let Ok(applied) = self.machines.apply(&self.context.scenario, &self.plan, state.machine, message) {
                let events: Vec<_> = applied.effects.events.iter().map(|event| &event.kind).collect();
                let _ = writeln!(text, "        {:?}, events {events:?}", applied.effects.outcomes);
            }
        }
        (violation, text)
    }
}

/// Checks the state after an entry. A shortened lease is detected when it ends before `valid_until`.
fn find_violation(state: &State, applied: &Applied) -> Option<Violation> {
    let Applied { holders, request, .. } = applied;
    let is_lost = |call: &&Call| matches!(call, Call::Granted { token, valid_until, .. } if state.now <= *valid_until && !holders.contains(token));
    let (invariant, message) = if holders.len() > 1 {
        (Invariant::HoldersAreCompatible, format!("the exclusive lock has the holders {holders:?}"))
    } else if state.is_unlocked {
        let is_active = matches!(request, RequestView::Waiting { .. } | RequestView::Granted { .. });
        is_active.then(|| (Invariant::UnlockIsFinal, format!("after its Unlock, the request is {request:?}")))?
    } else {
        let call = state.calls.iter().find(is_lost)?;
        (Invariant::ReturnedGrantsSurviveCleanup, format!("a call is {call:?}, but the holders are {holders:?}"))
    };
    Some(Violation { invariant, message })
}
