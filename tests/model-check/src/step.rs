//! One step of a world.

use std::sync::Arc;

use super::action::Action;
use super::arrival;
use super::client::{Call, CallId, Mail, Phase, Session, Task};
use super::message::{Kind, Message, last_sent, session_id};
use super::rules;
use super::run::Run;
use super::seeded::Planted;
use super::state::State;
use super::world::{Ask, AskLease, SHARED, World};

/// The state after a step; None where it changes nothing.
pub(super) fn step(run: &Run, before: &State, action: &Action) -> Option<State> {
    let world = &run.world;
    let mut state = before.clone();
    match action {
        Action::Deliver { message, steps } => arrival::of_entry(run, &mut state, Some(message), *steps),
        Action::Tick { steps } => arrival::of_entry(run, &mut state, None, *steps),
        own => of_client(world, &mut state, own),
    }
    rules::of_beliefs(world, &mut state);
    (state != *before).then_some(state)
}

fn of_client(world: &World, state: &mut State, action: &Action) {
    match *action {
        Action::Open { client } => {
            let sent = state.now;
            state.client_mut(client).session = Session::Opening { sent };
            send(world, state, Kind::Open { client });
        }
        Action::Close { client, lease } => {
            let own = state.client_mut(client);
            if lease == session_id(client).0 {
                own.session = Session::Over;
            }
            own.lose_lease(lease);
            send(world, state, Kind::Close { client, lease });
        }
        Action::Crash { client } => crash(world, state, client),
        Action::Ask { client, task } => ask(world, state, client, task),
        Action::Retry { client, task, broken } => retry(world, state, client, task, broken),
        Action::Cancel { client, task } => {
            let own = task_of(state, client, task);
            let counter = own.counter;
            let attempt = last_sent(&state.sent, (client, counter)).attempt;
            task_of(state, client, task).phase = Phase::Cancelling { attempt };
            send(world, state, Kind::Cancel { client, task, counter, attempt });
        }
        Action::Resend { client, task, call } => {
            let new = Call::new(call, state.now);
            if let Phase::Asking { last, earlier } = &mut task_of(state, client, task).phase {
                earlier.push(std::mem::replace(last, new));
                send_acquire(world, state, client, task, call);
            }
        }
        Action::Drop { client, task, call } => drop_call(world, state, client, task, call),
        Action::Hear { client, task, call } => hear(world, state, client, task, call),
        Action::Release { client, task, ref tokens } => {
            let own = task_of(state, client, task);
            let locks = own.holds.iter().filter(|hold| tokens.contains(&hold.token));
            let locks = locks.map(|hold| (hold.lock, hold.token)).collect();
            own.holds.retain(|hold| !tokens.contains(&hold.token));
            send(world, state, Kind::Release { client, locks });
        }
        Action::Renew { client, lease } => {
            state.client_mut(client).renewals += 1;
            let sent = state.now;
            send(world, state, Kind::Renew { client, lease, sent });
        }
        Action::Force { client, lock, token } => {
            state.client_mut(client).forced = true;
            send(world, state, Kind::Force { client, lock, token });
        }
        Action::Deliver { .. } | Action::Tick { .. } => {}
    }
}

pub(super) fn task_of(state: &mut State, client: u8, task: u8) -> &mut Task {
    &mut state.client_mut(client).tasks[usize::from(task)]
}

fn send(world: &World, state: &mut State, kind: Kind) {
    let taken = if world.forgets() { state.now } else { 0 };
    Arc::make_mut(&mut state.sent).insert(Message { taken, kind });
}

/// A client stops for ever. The nodes of its waiting calls notice that.
fn crash(world: &World, state: &mut State, client: u8) {
    for task in 0..world.clients[usize::from(client)].tasks.len() as u8 {
        let Task { step, counter, ref phase, .. } = *task_of(state, client, task);
        let ask = world.ask(client, task, step);
        let open: Vec<CallId> = phase.calls().map(|call| call.id).filter(|_| ask.may_break()).collect();
        for call in open {
            send(world, state, Kind::Abandon { client, counter, call });
        }
    }
    state.client_mut(client).crash(session_id(client).0);
}

/// A call is not listened to any more. Its node notices that, sooner or later.
fn drop_call(world: &World, state: &mut State, client: u8, task: u8, call: CallId) {
    let counter = task_of(state, client, task).counter;
    let attempts = last_sent(&state.sent, (client, counter)).attempt;
    task_of(state, client, task).phase.give_up(call, attempts);
    send(world, state, Kind::Abandon { client, counter, call });
}

/// The task's next ask, or its first.
fn ask(world: &World, state: &mut State, client: u8, task: u8) {
    let owner = state.client_mut(client);
    let counter = owner.next_counter;
    if world.planted != Some(Planted::ReusesIds) {
        owner.next_counter += 1;
    }
    let own = &mut owner.tasks[usize::from(task)];
    if own.phase != Phase::Ready {
        own.step += 1;
    }
    own.counter = counter;
    own.phase = Phase::Settled { attempt: 0, got: false };
    let asked = world.ask(client, task, own.step);
    // From its send on a downgrade may be done at any moment.
    if asked.lease == AskLease::Convert && world.planted != Some(Planted::DowngradesLate) {
        let (lock, mode) = asked.locks[0];
        let shares = mode == SHARED;
        own.holds.iter_mut().filter(|hold| shares && hold.lock == lock).for_each(|hold| hold.mode = mode);
    }
    retry(world, state, client, task, false);
}

/// The next attempt of the task's ask; what the earlier one is answered is not heard any more.
fn retry(world: &World, state: &mut State, client: u8, task: u8, broken: bool) {
    let sent = state.now;
    let own = task_of(state, client, task);
    let counter = own.counter;
    let last = match own.phase {
        Phase::Asking { ref last, .. } => last.id,
        Phase::Settled { attempt, .. } => CallId { attempt, copy: 0 },
        Phase::Ready | Phase::Cancelling { .. } => return,
    };
    let call = CallId { attempt: last.attempt + 1, copy: 0 };
    own.phase = Phase::Asking { last: Call::new(call, sent), earlier: Vec::new() };
    if broken {
        send(world, state, Kind::Abandon { client, counter, call: last });
    }
    send_acquire(world, state, client, task, call);
}

fn send_acquire(world: &World, state: &mut State, client: u8, task: u8, call: CallId) {
    let own = task_of(state, client, task);
    let (step, counter) = (own.step, own.counter);
    let lock = world.ask(client, task, step).locks[0].0;
    let converts = own.holds.iter().find(|hold| hold.lock == lock).map(|hold| hold.token);
    let converts = converts.filter(|_| world.ask(client, task, step).lease == AskLease::Convert);
    let lowest = if world.marks { state.clients[usize::from(client)].lowest_unanswered() } else { 0 };
    send(world, state, Kind::Acquire { client, task, step, counter, call, lowest, converts });
}

/// A task hears the answer to a call. With a grant it drops the others; without one it goes on listening to them.
fn hear(world: &World, state: &mut State, client: u8, task: u8, call: CallId) {
    let own = task_of(state, client, task);
    let (counter, asked) = (own.counter, world.ask(client, task, own.step));
    let Some(mail) = own.phase.calls().find(|open| open.id == call).and_then(|open| open.mail.clone()) else { return };
    let attempts = if asked.sends > 0 { last_sent(&state.sent, (client, counter)).attempt } else { call.attempt };
    let own = task_of(state, client, task);
    own.phase.give_up(call, attempts);
    if matches!(mail, Mail::Granted { .. }) {
        let others: Vec<CallId> = own.phase.calls().map(|other| other.id).collect();
        others.into_iter().for_each(|other| drop_call(world, state, client, task, other));
        task_of(state, client, task).phase = Phase::Settled { attempt: attempts, got: true };
    }
    let own = task_of(state, client, task);
    match mail {
        Mail::No { lost } => {
            let converted = asked.locks[0].0;
            let gone = lost && asked.lease == AskLease::Convert;
            own.holds.retain(|hold| !gone || hold.lock != converted);
            let past = state.past_mut((client, counter));
            past.refused = past.refused.max(u32::from(call.attempt));
        }
        Mail::Granted { lease, grants, through, forced } => {
            let through = misjudged(world, asked, state.now, through);
            let held = state.held();
            let owner = state.client_mut(client);
            let looks = owner.told_of_force(lease, forced, &held) && world.planted != Some(Planted::IgnoresForce);
            let grants: Vec<_> = grants.into_iter().filter(|grant| !looks || held.contains(&grant.2)).collect();
            let ended = asked.lease == AskLease::Session && !owner.has_session();
            let own = &mut owner.tasks[usize::from(task)];
            match asked.lease {
                // By all that it knows its session has ended: so has this grant.
                AskLease::Session if ended => {}
                AskLease::Session | AskLease::Own(_) => own.take(lease, &grants, through),
                AskLease::Convert => own.convert(lease, asked.locks[0].0, grants.first().copied(), through),
            }
        }
    }
}

/// What mistakes that are planted make of the step through which a grant can be counted on.
fn misjudged(world: &World, asked: &Ask, now: u8, through: Option<u8>) -> Option<u8> {
    let AskLease::Own(ttl) = asked.lease else { return through };
    match world.planted {
        Some(Planted::CountsFromAnswer) if through.is_some() => Some(now + ttl),
        Some(Planted::TrustsGrantAfterWait) if through.is_none() => Some(now + ttl),
        _ => through,
    }
}
