//! The events that the nodes log, and what each changes in the timeline.

use std::time::Duration;

use leasehold_command_io::output::sanitize;
use serde::Deserialize;

use super::processes::Requester;
use super::timeline::{Timeline, Wait};

/// Once a group has this many hold times, it ignores those of successors, which may have waited for a frozen holder.
const HOLD_TIMES_MIN: usize = 5;

/// The fields of the lines that `frontend/src/grant_log.rs` and `frontend/src/redis/rejected_commands.rs` write.
#[derive(Deserialize)]
#[serde(tag = "message", rename_all = "lowercase")]
pub(super) enum Event {
    Requested {
        request: String,
        namespace: String,
        lock: String,
        lock_delay_ms: u64,
        is_try: bool,
        api: String,
        port: u16,
    },
    Queued {
        request: String,
    },
    Dequeued {
        request: String,
    },
    Granted {
        request: String,
        namespace: String,
        lock: String,
        token: u64,
        shared: bool,
        slot: Option<u32>,
        min_hold_ms: u64,
    },
    Delivered {
        token: u64,
        ttl_ms: u64,
        api: String,
        port: u16,
    },
    Released {
        token: u64,
    },
    Lost {
        token: u64,
        forced: bool,
    },
    Deadlock {
        locks: String,
    },
    #[serde(rename = "rejected a Redis command; `leasehold cluster status` counts further occurrences")]
    RedisRejected {
        command: String,
        reason: String,
    },
}

/// Returns `None` for an event that changes nothing, such as one that another node has already reported.
pub(super) fn record(
    timeline: &mut Timeline,
    now: Duration,
    event: Event,
    find_requester: impl Fn(&str, u16) -> Option<Requester>,
) -> Option<()> {
    match event {
        Event::Requested { request, namespace, lock, lock_delay_ms, is_try, api, port } => {
            let id = timeline.groups.assign(&namespace, &lock);
            raise(&mut timeline.groups.get_mut(id).lock_delay, lock_delay_ms);
            let requester = find_requester(&api, port)?;
            let new = Wait { requester, namespace, locks: Vec::new(), since: now, is_try, is_queued: false };
            let wait = timeline.waits.entry(request).or_insert(new);
            if is_try {
                (wait.requester, wait.since) = (requester, now);
            }
            if !wait.locks.contains(&lock) {
                wait.locks.push(lock);
            }
        }
        Event::Queued { request } => timeline.waits.get_mut(&request)?.is_queued = true,
        Event::Dequeued { request } => _ = timeline.waits.remove(&request),
        Event::Granted { request, namespace, lock, token, shared, slot, min_hold_ms } => {
            timeline.waits.remove(&request);
            let id = timeline.groups.assign(&namespace, &lock);
            raise(&mut timeline.groups.get_mut(id).min_hold, min_hold_ms);
            let hold = timeline.hold_mut(token, now).filter(|hold| hold.group.is_none())?;
            (hold.namespace, hold.lock, hold.group) = (namespace, lock, Some(id));
            (hold.is_shared, hold.slot) = (shared, slot);
            count_grant(timeline, token, now)?;
        }
        Event::Delivered { token, ttl_ms, api, port } => {
            // Renewals are logged, too.
            let hold = timeline.hold_mut(token, now).filter(|hold| hold.delivered.is_none())?;
            (hold.delivered, hold.ttl) = (Some((find_requester(&api, port)?, now)), Duration::from_millis(ttl_ms));
            count_grant(timeline, token, now)?;
        }
        Event::Released { token } => {
            end_hold(timeline, token, now)?;
            let hold = &timeline.holds[&token];
            let (copy, id, time) = (hold.copy()?, hold.group?, now.saturating_sub(hold.started()));
            let is_representative = !timeline.overlaps_disruption(hold) && hold.fault.is_none() && !hold.was_in_cycle;
            let is_successor = timeline.faults.last().is_some_and(|fault| {
                fault.started <= hold.granted && fault.ended.is_none_or(|ended| ended >= hold.granted)
            });
            let group = timeline.groups.get_mut(id);
            if is_representative && (!is_successor || group.hold_times.len() < HOLD_TIMES_MIN) {
                group.record_hold_time(time);
            }
            if is_representative && !timeline.is_stopping {
                group.released_time += time;
            }
            (timeline.last_released, timeline.copies[copy].last_progress) = (Some(token), now);
        }
        Event::Lost { token, forced } => {
            end_hold(timeline, token, now)?;
            let hold = timeline.holds.get_mut(&token)?;
            (hold.is_lost, hold.is_forced) = (true, forced);
        }
        Event::Deadlock { locks } => timeline.rejected_deadlocks.get_or_insert((0, locks)).0 += 1,
        Event::RedisRejected { command, reason } => {
            timeline.redis_rejections.insert(sanitize(&format!("{command}: {reason}")));
        }
    }
    Some(())
}

fn raise(longest: &mut Duration, millis: u64) {
    *longest = Duration::from_millis(millis).max(*longest);
}

/// Counts a hold once both its grant and its delivery have been logged, which happens in either order.
fn count_grant(timeline: &mut Timeline, token: u64, now: Duration) -> Option<()> {
    let hold = timeline.holds.get(&token)?;
    let (copy, group) = (hold.copy()?, timeline.groups.get_mut(hold.group?));
    group.has_writers |= !hold.is_shared;
    (group.grants, group.ttl) = (group.grants + 1, group.ttl.max(hold.ttl));
    (timeline.last_delivered, timeline.copies[copy].last_progress) = (Some(token), now);
    timeline.first_grant.get_or_insert(now);
    timeline.locks_taken += 1;
    Some(())
}

fn end_hold(timeline: &mut Timeline, token: u64, now: Duration) -> Option<()> {
    timeline.hold_mut(token, now).filter(|hold| hold.ended.is_none())?.ended = Some(now);
    timeline.open.remove(&token);
    Some(())
}

/// Builds timelines for the tests of other modules.
#[cfg(test)]
pub(super) mod script {
    use serde_json::{Value, json};

    use super::*;
    use crate::timeline::{CopyRecord, Execution};

    impl Timeline {
        pub(crate) fn with_running_copies(count: usize) -> Self {
            let executions = vec![Execution { started: Duration::ZERO, exit: None }];
            Self { copies: vec![CopyRecord { executions, ..Default::default() }; count + 1], ..Default::default() }
        }

        /// Records an event with default fields. Its `port` is the number of the copy.
        pub(crate) fn log(&mut self, millis: u64, message: &str, fields: Value) {
            let mut event = json!({
                "message": message, "request": "", "namespace": "default", "shared": false, "min_hold_ms": 0,
                "ttl_ms": 30_000, "lock_delay_ms": 0, "is_try": false, "forced": false, "api": "grpc",
            });
            event.as_object_mut().unwrap().extend(serde_json::from_value::<serde_json::Map<_, _>>(fields).unwrap());
            let requester = |_: &str, port| Some(Requester { copy: usize::from(port), process: None });
            record(self, Duration::from_millis(millis), serde_json::from_value(event).unwrap(), requester);
        }

        pub(crate) fn grant(&mut self, millis: u64, copy: usize, lock: &str, token: u64) {
            self.log(millis, "granted", json!({ "lock": lock, "token": token }));
            self.log(millis, "delivered", json!({ "token": token, "port": copy }));
        }
    }

    #[test]
    fn hold_is_no_target_while_only_its_delivery_has_been_logged() {
        let mut timeline = Timeline::with_running_copies(2);
        for (message, copy) in [("delivered", None), ("granted", Some(2)), ("granted", Some(2))] {
            timeline.log(0, message, json!({ "lock": "a", "token": 7, "port": 2 }));
            assert_eq!((timeline.holds[&7].copy(), timeline.locks_taken), (copy, copy.iter().count() as u64));
        }
    }
}
