//! Brute-force deadlock detection over the state machine's public views.

use leasehold_state_machine::{Deadlock, DeadlockStep, Mode};

use super::coverage::CoveragePoint;
use super::delivery::Delivery;
use super::events::{plan_indexes_of, request_of_token};
use super::invariant::Invariant;
use super::message::{MessageKind, RequestKey, session_id};
use super::modes::is_compatible;
use super::run::Context;
use super::scenario::{AcquirePlan, LOCK_NAMES, Scenario};
use super::state::State;
use super::view::MachineView;

/// A client index and a task index.
type TaskId = (u8, u8);
/// An edge of the wait-for graph: the waiting task, the task that it waits for, and the lock's index.
type WaitEdge = (TaskId, TaskId, usize);

/// Returns the edges of the wait-for graph.
pub(super) fn wait_edges(state: &State, view: &MachineView) -> Vec<WaitEdge> {
    let node = |key: RequestKey| plan_indexes_of(state, key).map(|(task, _)| (key.0, task));
    let mut edges = Vec::new();
    for (lock_index, lock) in view.locks.iter().enumerate() {
        for (position, waiter) in lock.waiters.iter().enumerate() {
            let Some(from) = node(waiter.request).filter(|_| !waiter.is_oversized) else { continue };
            let holders = lock.holders.iter().filter(|holder| waiter.converted_token != Some(holder.token));
            let holders = holders.map(|holder| (holder.mode, request_of_token(view, holder.token)));
            let ahead = lock.waiters[..position]
                .iter()
                .filter(|other| !other.is_oversized)
                .map(|other| (other.mode, Some(other.request)));
            for (mode, owner) in holders.chain(ahead) {
                let to = owner.and_then(node);
                edges.extend(to.filter(|_| !is_compatible(waiter.mode, [mode])).map(|to| (from, to, lock_index)));
            }
        }
    }
    edges
}

/// Returns a task that is part of a cycle, if any.
pub(super) fn find_cycle(edges: &[WaitEdge]) -> Option<TaskId> {
    edges.iter().map(|(from, _, _)| *from).find(|node| is_reachable(edges, *node, *node))
}

/// Returns whether there is a path of at least one edge from `from` to `to`.
fn is_reachable(edges: &[WaitEdge], from: TaskId, to: TaskId) -> bool {
    let mut visited = vec![from];
    let mut next_index = 0;
    while let Some(&node) = visited.get(next_index) {
        for (_, next, _) in edges.iter().filter(|(from, _, _)| *from == node) {
            if *next == to {
                return true;
            }
            if !visited.contains(next) {
                visited.push(*next);
            }
        }
        next_index += 1;
    }
    false
}

/// Verifies a newly reported deadlock against the previous state: the request must close a cycle, and the reported
/// cycle must exist.
pub(super) fn check_reported_deadlock(
    context: &Context,
    state: &mut State,
    delivery: Delivery<'_>,
    deadlock: &Deadlock,
) {
    let Delivery { message, time_steps, before } = delivery;
    let MessageKind::Acquire { client, task, acquire_index, converted_token, .. } = message.kind else { return };
    let scenario = &context.scenario;
    // Time advances before the entry's command is applied.
    let advanced = before.next_state(context, None, time_steps);
    let Ok((machine_state, _)) = &*advanced else { return };
    let view = &machine_state.view;
    let has_pending_upgrade =
        |lock: &&(u8, Mode)| view.locks[usize::from(lock.0)].waiters.iter().any(|w| w.converted_token.is_some());
    let plan = scenario.acquire_plan(client, task, acquire_index);
    if converted_token.is_some() && plan.locks.iter().any(|lock| has_pending_upgrade(&lock)) {
        return context.coverage.record(CoveragePoint::SecondUpgradeRejected);
    }
    let mut edges = wait_edges(state, view);
    add_request_edges(state, view, (client, task), plan, converted_token, &mut edges);
    let point = if deadlock.cycle.len() > 2 { CoveragePoint::ThreeWayDeadlock } else { CoveragePoint::Deadlock };
    context.coverage.record(point);
    if !is_reachable(&edges, (client, task), (client, task)) {
        let message = format!("{:?} returned {:?}, but closes no cycle in {edges:?}", message.kind, deadlock.cycle);
        return state.record_violation(Invariant::NoFalseDeadlocks, message);
    }
    let find_lock = |name: &str| LOCK_NAMES.iter().position(|lock| *lock == name);
    let resolve = |step: &DeadlockStep| find_task(scenario, step.lease.0, &step.actor).zip(find_lock(&step.name));
    let reported: Vec<Option<(TaskId, usize)>> = deadlock.cycle.iter().map(resolve).collect();
    let next = reported.iter().cycle().skip(1);
    let are_edges_real = reported.iter().zip(next).all(|(from, to)| match (from, to) {
        (Some((from, lock)), Some((to, _))) => edges.contains(&(*from, *to, *lock)),
        _ => false,
    });
    let starts_at_requester = reported.first().copied().flatten().is_some_and(|(node, _)| node == (client, task));
    if !are_edges_real || !starts_at_requester {
        let message = format!("the cycle {:?} returned to {:?} is not in {edges:?}", deadlock.cycle, message.kind);
        state.record_violation(Invariant::NoFalseDeadlocks, message);
    }
}

fn find_task(scenario: &Scenario, lease: u128, actor: &str) -> Option<TaskId> {
    let client = (0..scenario.clients.len() as u8).find(|client| session_id(*client).0 == lease)?;
    let tasks = &scenario.clients[usize::from(client)].tasks;
    let task = tasks.iter().position(|task| task.actor == Some(actor))?;
    Some((client, task as u8))
}

/// Adds the edges that would exist if the request were queued.
fn add_request_edges(
    state: &State,
    view: &MachineView,
    from: TaskId,
    plan: &AcquirePlan,
    converted_token: Option<u64>,
    edges: &mut Vec<WaitEdge>,
) {
    let node = |key: RequestKey| plan_indexes_of(state, key).map(|(task, _)| (key.0, task));
    for (lock, mode) in &plan.locks {
        let lock_index = usize::from(*lock);
        let (holders, waiters) = (&view.locks[lock_index].holders, &view.locks[lock_index].waiters);
        for holder in holders.iter().filter(|holder| Some(holder.token) != converted_token) {
            let to = request_of_token(view, holder.token).and_then(node);
            edges.extend(to.filter(|_| !is_compatible(*mode, [holder.mode])).map(|to| (from, to, lock_index)));
        }
        for waiter in waiters.iter().filter(|waiter| !is_compatible(*mode, [waiter.mode])) {
            let Some(other) = node(waiter.request) else { continue };
            let goes_ahead =
                converted_token.is_some() || waiter.converted_token.is_none() && plan.priority > waiter.priority;
            edges.push(if goes_ahead { (other, from, lock_index) } else { (from, other, lock_index) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn find_cycle_detects_only_closed_paths() {
        let (a, b, c) = ((0, 0), (1, 0), (2, 0));
        assert_eq!(find_cycle(&[(a, b, 0), (b, c, 1), (a, c, 0)]), None);
        assert_eq!(find_cycle(&[(a, b, 0), (b, c, 1), (c, b, 0)]), Some(b));
        assert_eq!(find_cycle(&[(a, a, 0)]), Some(a));
    }
}
