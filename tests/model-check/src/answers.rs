//! What the outcome of a command tells its sender and the rules.

use leasehold_state_machine::{Cancelled, LEVEL_REPEATS, Outcome, Refusal, Renewed};

use super::arrival::Arrival;
use super::client::{CallId, Mail, Phase, Session};
use super::coverage::Seen;
use super::deadlocks;
use super::events::{ask_of, granted_mail, mail_to};
use super::message::{Kind, Message, RequestKey, last_sent, session_id};
use super::rule::Rule;
use super::run::Run;
use super::seeded::Planted;
use super::state::{Past, State};
use super::step::task_of;
use super::tables::Tables;
use super::world::World;

/// Handles the outcome of a message that arrived. `old`: the machine before.
pub(super) fn of_message(run: &Run, state: &mut State, old: &Tables, arrival: Arrival<'_>, outcome: &Outcome) {
    let message = arrival.message;
    match (&message.kind, outcome) {
        (_, Outcome::Refused(refusal)) => refused(run, state, message, refusal),
        (Kind::Acquire { client, counter, call, .. }, _) => {
            of_acquire(run, state, old, arrival, (*client, *counter), *call, outcome);
        }
        (Kind::Open { client }, Outcome::Opened(opened)) => match state.clients[usize::from(*client)].session {
            Session::Opening { sent } => {
                let through = state.through(&run.world, sent, opened.left_ms);
                state.client_mut(*client).session = Session::Open { through };
            }
            _ => run.coverage.add(Seen::SessionOpenedAgain),
        },
        (Kind::Cancel { client, task, counter, attempt }, Outcome::Cancelled(cancelled)) => {
            note_cancelled(run, state, (*client, *counter), u32::from(*attempt), cancelled);
            of_cancel(run, state, *client, *task, *counter, *attempt, cancelled);
        }
        (Kind::Abandon { client, counter, call }, Outcome::Cancelled(cancelled)) => {
            note_cancelled(run, state, (*client, *counter), u32::from(call.attempt), cancelled);
        }
        (Kind::Release { .. }, Outcome::Released(released)) => {
            let any = released.iter().any(|one| one.released);
            run.coverage.add(if any { Seen::Released } else { Seen::ReleasedTooLate });
        }
        (Kind::Renew { client, lease, sent }, Outcome::Renewed(renewed)) => {
            of_renewal(run, state, *client, *lease, *sent, &renewed[0]);
        }
        (Kind::Close { .. }, Outcome::Closed(closed)) => {
            if closed.closed {
                run.coverage.add(Seen::SessionClosed);
            }
        }
        (Kind::Force { .. }, Outcome::ForceReleased(released)) => {
            run.coverage.add(if released.released { Seen::Forced } else { Seen::ForcedTooLate });
        }
        (kind, outcome) => {
            state.break_rule(Rule::HonestCommandsAreServed, || format!("{kind:?} is answered {outcome:?}"));
        }
    }
}

fn refused(run: &Run, state: &mut State, message: &Message, refusal: &Refusal) {
    let misused = matches!(
        refusal,
        Refusal::Invalid { .. }
            | Refusal::BodyMismatch
            | Refusal::WrongToken { .. }
            | Refusal::Level { .. }
            | Refusal::NotFounded
            | Refusal::Quiet { .. }
            | Refusal::Denied(_)
    );
    if misused {
        return state.break_rule(Rule::HonestCommandsAreServed, || format!("{:?} is refused: {refusal}", message.kind));
    }
    match message.kind {
        Kind::Acquire { client, counter, call, .. } => refused_acquire(run, state, (client, counter), call, refusal),
        Kind::Open { client } => {
            let opening = matches!(state.clients[usize::from(client)].session, Session::Opening { .. });
            if opening && matches!(refusal, Refusal::NoSession { .. }) {
                state.client_mut(client).session = Session::Over;
            }
            if matches!(refusal, Refusal::NoSession { .. }) {
                run.coverage.add(Seen::SessionStayedDead);
            }
        }
        _ if matches!(refusal, Refusal::TooLate { .. }) => run.coverage.add(Seen::AttemptTooLate),
        _ => {
            state.break_rule(Rule::HonestCommandsAreServed, || format!("{:?} is refused: {refusal}", message.kind));
        }
    }
}

fn refused_acquire(run: &Run, state: &mut State, key: RequestKey, call: CallId, refusal: &Refusal) {
    let attempt = u32::from(call.attempt);
    let current = is_current(state, key, attempt);
    match refusal {
        Refusal::TooLate { .. } => return run.coverage.add(Seen::AttemptTooLate),
        Refusal::Superseded { .. } if !current => return run.coverage.add(Seen::AttemptSuperseded),
        Refusal::AlreadyAnswered { .. } if !current => return run.coverage.add(Seen::AttemptAlreadyAnswered),
        Refusal::Superseded { .. } | Refusal::AlreadyAnswered { .. } => {
            let what = || format!("attempt {attempt} of {key:?}, which its client awaits, is refused: {refusal}");
            return state.break_rule(Rule::HonestCommandsAreServed, what);
        }
        Refusal::LimitConflict { .. } => run.coverage.add(Seen::LimitConflict),
        Refusal::LimitReached { .. } => run.coverage.add(Seen::LimitReached),
        Refusal::NotHeld { .. } => run.coverage.add(Seen::ConvertOfLostGrant),
        _ => {}
    }
    note_applied(state, key, attempt);
    let lost = matches!(refusal, Refusal::NotHeld { .. });
    mail_to(state, key, |open| open == call, &Mail::No { lost });
}

/// Whether a task of the client waits for an answer to this attempt, and has sent no later one.
fn is_current(state: &State, (client, counter): RequestKey, of: u32) -> bool {
    let waits = |phase: &Phase| match phase {
        Phase::Asking { last, .. } => {
            u32::from(last.id.attempt) == of && last_sent(&state.sent, (client, counter)).attempt <= last.id.attempt
        }
        Phase::Cancelling { attempt } => u32::from(*attempt) == of,
        Phase::Ready | Phase::Settled { .. } => false,
    };
    let owner = &state.clients[usize::from(client)];
    !owner.crashed && owner.tasks.iter().any(|task| task.counter == counter && waits(&task.phase))
}

fn note_applied(state: &mut State, key: RequestKey, attempt: u32) {
    if state.ghost.requests.get(&key).is_none_or(|past| past.applied < attempt) {
        state.past_mut(key).applied = attempt;
    }
}

/// Notes what the node of a call knows of its outcome. Below [`LEVEL_REPEATS`] the node gives up no grant, because
/// another call may have told of it.
fn note_got(world: &World, state: &mut State, key: RequestKey, call: CallId, outcome: &Outcome) {
    let gives_up = match outcome {
        Outcome::Queued(_) => true,
        Outcome::Granted(_) => world.level >= LEVEL_REPEATS,
        _ => false,
    };
    let known = |past: &Past| past.got.contains(&call);
    if gives_up
        && ask_of(state, key).is_some_and(|(task, step)| world.ask(key.0, task, step).may_break())
        && !state.ghost.requests.get(&key).is_some_and(known)
    {
        state.past_mut(key).got.insert(call);
    }
}

fn of_acquire(
    run: &Run,
    state: &mut State,
    old: &Tables,
    arrival: Arrival<'_>,
    key: RequestKey,
    call: CallId,
    outcome: &Outcome,
) {
    let attempt = u32::from(call.attempt);
    let fresh = state.ghost.requests.get(&key).is_none_or(|past| past.applied < attempt);
    note_applied(state, key, attempt);
    note_got(&run.world, state, key, call, outcome);
    let mail = match outcome {
        Outcome::Queued(_) => return,
        Outcome::Granted(granted) => {
            if !fresh {
                run.coverage.add(Seen::GrantedAgain);
            }
            granted_mail(&run.world, state, key, granted)
        }
        Outcome::Held(held) => {
            run.coverage.add(if held.delay_left_ms > 0 { Seen::DelayHeldBack } else { Seen::RefusedAsHeld });
            Mail::No { lost: false }
        }
        Outcome::Ended(ended) => {
            let cancelled = ended.reason == leasehold_state_machine::LossReason::Cancelled;
            run.coverage.add(if cancelled { Seen::AttemptCancelledBefore } else { Seen::AttemptEndedBefore });
            Mail::No { lost: ended.token.is_some() }
        }
        Outcome::Deadlock(deadlock) => {
            if fresh {
                deadlocks::check(run, state, old, arrival, deadlock);
            }
            Mail::No { lost: false }
        }
        outcome => {
            return state.break_rule(Rule::HonestCommandsAreServed, || format!("{key:?} is answered {outcome:?}"));
        }
    };
    mail_to(state, key, |open| open == call, &mail);
}

/// Notes the effect of a cancel, whether a client or a node has sent it.
fn note_cancelled(run: &Run, state: &mut State, key: RequestKey, attempt: u32, cancelled: &Cancelled) {
    run.coverage.add(match cancelled {
        Cancelled::LeftQueue => Seen::CancelLeftQueue,
        Cancelled::UndidGrant => Seen::CancelUndidGrant,
        Cancelled::Kept { .. } => Seen::CancelKeptConvert,
        Cancelled::Superseded => Seen::CancelSuperseded,
        Cancelled::NotFound => Seen::CancelFoundNothing,
    });
    let over = matches!(cancelled, Cancelled::LeftQueue | Cancelled::UndidGrant | Cancelled::NotFound);
    if over {
        note_applied(state, key, attempt);
        let past = state.past_mut(key);
        past.refused = past.refused.max(attempt);
    }
}

/// Tells the client the answer to its cancel.
fn of_cancel(run: &Run, state: &mut State, client: u8, task: u8, counter: u8, attempt: u8, cancelled: &Cancelled) {
    let owner = &state.clients[usize::from(client)];
    let own = &owner.tasks[usize::from(task)];
    if owner.crashed || own.counter != counter || own.phase != (Phase::Cancelling { attempt }) {
        return;
    }
    match cancelled {
        Cancelled::Superseded => {
            return state.break_rule(Rule::HonestCommandsAreServed, || {
                format!("the last cancel of {:?} came late", (client, counter))
            });
        }
        Cancelled::Kept { token, mode } => {
            let lock = run.world.ask(client, task, own.step).locks[0].0;
            for hold in task_of(state, client, task).holds.iter_mut().filter(|hold| hold.lock == lock) {
                (hold.token, hold.mode) = (token.0, *mode);
            }
        }
        Cancelled::LeftQueue | Cancelled::UndidGrant | Cancelled::NotFound => {}
    }
    // A client that gave up asks under a new id the next time.
    task_of(state, client, task).phase = Phase::Settled { attempt: u8::MAX, got: false };
}

fn of_renewal(run: &Run, state: &mut State, client: u8, lease: u128, sent: u8, renewed: &Renewed) {
    let session = session_id(client).0;
    if let Renewed::Alive { left_ms, .. } = renewed
        && lease == session
        && let Some(until) = state.through(&run.world, state.now, *left_ms)
    {
        state.ghost_mut().sessions_until.insert(client, until);
    }
    if state.clients[usize::from(client)].crashed {
        return;
    }
    match renewed {
        Renewed::Alive { left_ms, forced } => {
            run.coverage.add(Seen::RenewedInTime);
            if *forced > 0 {
                run.coverage.add(Seen::RenewalTellsOfForce);
            }
            let through = state.through(&run.world, sent, *left_ms);
            let held = state.held();
            let owner = state.client_mut(client);
            if run.world.planted != Some(Planted::IgnoresForce) {
                owner.told_of_force(lease, *forced, &held);
            }
            owner.renewed(lease, session, through);
        }
        Renewed::Gone { .. } => {
            run.coverage.add(Seen::RenewedTooLate);
            let owner = state.client_mut(client);
            if lease == session {
                owner.session = Session::Over;
            }
            owner.lose_lease(lease);
        }
        renewed => state.break_rule(Rule::HonestCommandsAreServed, || format!("a renewal is answered {renewed:?}")),
    }
}
