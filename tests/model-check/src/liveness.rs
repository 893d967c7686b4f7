//! Liveness check: without further messages, all locks are eventually freed and all request records removed.

use leasehold_state_machine::{Command, Operation, REQUEST_RETENTION_MS};

use super::machine_state::{MachineState, apply};
use super::scenario::{LeasePlan, Scenario};
use super::seeded::SeededBug;
use super::view::read_view;

/// Advances a copy of the state machine from deadline to deadline without delivering messages. Returns a description of
/// the violation, if any.
pub(super) fn find_violation(scenario: &Scenario, machine_state: &MachineState) -> Option<String> {
    let mut machine = machine_state.to_machine(scenario);
    let start = machine.now();
    let bound = start.plus_ms(drain_time_bound_ms(scenario));
    let mut entries = 0;
    while let Some(earliest) = machine.earliest_deadline() {
        // Expire leases and waits one deadline at a time. Once only tombstones remain, skip ahead.
        let idle = read_view(scenario, &machine).is_idle();
        let at = if idle { machine.now().max(earliest).plus_ms(REQUEST_RETENTION_MS) } else { earliest.plus_ms(1) };
        if !idle && at > bound {
            return Some(format!("held or awaited longer than {bound}: {:?}", read_view(scenario, &machine)));
        }
        let at = if scenario.seeded_bug == Some(SeededBug::FreezesLogTime) { start } else { at };
        apply(&mut machine, at, vec![Command::new(Operation::Tick)]);
        entries += 1;
        if entries > 200 {
            return Some(format!("not over after {entries} entries: {:?}", read_view(scenario, &machine)));
        }
    }
    let remaining = read_view(scenario, &machine);
    (!remaining.is_idle() || !remaining.requests.is_empty()).then(|| format!("left for ever: {remaining:?}"))
}

/// Returns an upper bound on how long locks can stay held or have waiters once messages stop. In the worst case, each
/// request in turn holds its lock for its TTL, lock delay and minimum hold, or waits until its deadline.
fn drain_time_bound_ms(scenario: &Scenario) -> u64 {
    let sessions = scenario.clients.iter().filter_map(|client| client.session).map(|session| session.ttl_steps);
    let durations = scenario.acquire_plans().map(|plan| match plan.lease {
        LeasePlan::Dedicated(ttl) => ttl + plan.lock_delay_steps + plan.min_hold_steps + 2,
        LeasePlan::Session | LeasePlan::Convert => plan.lock_delay_steps + plan.min_hold_steps + 2,
    });
    let longest_wait = scenario.acquire_plans().map(|plan| plan.wait_steps).max().unwrap_or(0);
    durations.chain(sessions.map(|ttl| ttl + 1)).map(|steps| scenario.steps_to_ms(steps)).sum::<u64>()
        + scenario.steps_to_ms(longest_wait)
}
