//! A state of the model.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::client::{AcquirePhase, CallId, Client, SessionState, Task};
use super::invariant::{Invariant, Violation};
use super::machine_state::{self, MachineState};
use super::message::{Message, MessageKind, RequestKey};
use super::occupancy::Occupant;
use super::run::Context;
use super::scenario::{LOCK_NAMES, Scenario};

/// The state machine, the clients and the network.
#[derive(Debug, Clone, PartialEq, Hash)]
pub(super) struct State {
    pub(super) machine_state: Arc<MachineState>,
    /// Current log time, in steps.
    pub(super) now: u8,
    /// One client for each entry of `Scenario::clients`, in the same order.
    pub(super) clients: Vec<Arc<Client>>,
    /// All messages ever sent.
    pub(super) sent_messages: Arc<BTreeSet<Message>>,
    /// History that the invariant checks need.
    pub(super) ghost: Arc<GhostState>,
    /// The violation caused by the last transition, if any.
    pub(super) violation: Option<Violation>,
}

/// History that is tracked only for the invariant checks, independently of the state machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct GhostState {
    pub(super) requests: BTreeMap<RequestKey, RequestHistory>,
    pub(super) force_released_tokens: BTreeSet<u64>,
    /// The step at which each lock's lock delay ends, inclusive.
    pub(super) lock_delay_deadlines: [Option<u8>; LOCK_NAMES.len()],
    /// The grants that have a slot or a minimum hold and still occupy their lock, by token.
    pub(super) occupants: BTreeMap<u64, Occupant>,
    /// Clients whose sessions have ended.
    pub(super) ended_sessions: BTreeSet<u8>,
    /// The deadline of each open session, in steps, by client index.
    pub(super) session_deadlines: BTreeMap<u8, u8>,
    pub(super) highest_token: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct RequestHistory {
    /// The highest attempt that was applied or canceled.
    pub(super) highest_applied_attempt: u32,
    /// The highest attempt that was reported as unsuccessful.
    pub(super) highest_rejected_attempt: u32,
    /// The deadline of the request's wait, in steps.
    pub(super) wait_deadline: Option<u8>,
    pub(super) granted_attempt: Option<u32>,
    /// Whether a cancel undid the last grant.
    pub(super) is_grant_cancelled: bool,
    /// Whether the operator has cancelled its wait.
    pub(super) is_wait_cancelled: bool,
    /// Calls whose nodes have seen the request queued or granted. If such a call is aborted, its node must abandon the
    /// wait or grant.
    pub(super) abandonable_calls: BTreeSet<CallId>,
}

impl State {
    pub(super) fn initial(run: &Context) -> Self {
        let scenario = &run.scenario;
        let task = Task { acquire_index: 0, request_counter: 0, phase: AcquirePhase::Ready, held_grants: Vec::new() };
        let clients = scenario.clients.iter().map(|plan| Client {
            crashed: false,
            session: match plan.session {
                None => SessionState::NotConfigured,
                Some(session) if session.initially_open => {
                    SessionState::Open { local_deadline: Some(session.ttl_steps.min(scenario.steps_max)) }
                }
                Some(_) => SessionState::Unopened,
            },
            tasks: vec![task.clone(); plan.tasks.len()],
            renewals_sent: 0,
            has_force_released: false,
            force_release_counts: BTreeMap::new(),
            next_request_counter: 1,
        });
        let open_sessions = (0..).zip(&scenario.clients).filter_map(|(client, plan)| {
            let session = plan.session.filter(|session| session.initially_open)?;
            Some((client, session.ttl_steps.min(scenario.steps_max)))
        });
        let operator_message = |action: &_| Message { sent_at: 0, kind: MessageKind::Operator(*action) };
        Self {
            machine_state: machine_state::initial_state(run),
            now: 0,
            clients: clients.map(Arc::new).collect(),
            sent_messages: Arc::new(scenario.operator_actions.iter().map(operator_message).collect()),
            ghost: Arc::new(GhostState { session_deadlines: open_sessions.collect(), ..GhostState::default() }),
            violation: None,
        }
    }

    /// Returns the last step of a period of `ms` that starts at `sent_at`, or `None` if it has passed. The result is
    /// capped at the end of the scenario, so that otherwise identical states compare equal.
    pub(super) fn last_valid_step(&self, scenario: &Scenario, sent_at: u8, ms: u64) -> Option<u8> {
        let last_step = u64::from(sent_at) + ms / scenario.step_ms;
        let last_step = last_step.min(u64::from(scenario.steps_max)) as u8;
        (last_step >= self.now).then_some(last_step)
    }

    pub(super) fn client(&self, client: u8) -> &Client {
        &self.clients[usize::from(client)]
    }

    pub(super) fn client_mut(&mut self, client: u8) -> &mut Client {
        Arc::make_mut(&mut self.clients[usize::from(client)])
    }

    pub(super) fn ghost_mut(&mut self) -> &mut GhostState {
        Arc::make_mut(&mut self.ghost)
    }

    /// Returns the tokens of all current grants.
    pub(super) fn live_tokens(&self) -> Vec<u64> {
        self.machine_state.view.locks.iter().flat_map(|lock| &lock.holders).map(|holder| holder.token).collect()
    }

    /// Returns whether a message can be delivered. A node abandons a call only after it has seen the call's wait or
    /// grant.
    pub(super) fn is_deliverable(&self, message: &Message) -> bool {
        let MessageKind::Abandon { client, counter, call } = message.kind else { return true };
        self.ghost.requests.get(&(client, counter)).is_some_and(|history| history.abandonable_calls.contains(&call))
    }

    pub(super) fn request_history_mut(&mut self, request: RequestKey) -> &mut RequestHistory {
        self.ghost_mut().requests.entry(request).or_default()
    }

    /// Records a violation, unless there already is one.
    pub(super) fn record_violation(&mut self, invariant: Invariant, message: String) {
        if self.violation.is_none() {
            self.violation = Some(Violation { invariant, message });
        }
    }
}
