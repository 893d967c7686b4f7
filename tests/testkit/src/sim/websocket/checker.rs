//! Judges the responses that all WebSocket clients receive, in true time.
//!
//! Until the time in a response has passed, or its client starts to release:
//!
//! - after `held`, no other hold gets the lock;
//! - after `waiting`, no hold that began later gets the lock;
//! - the hold is not lost.
//!
//! Each token belongs to one hold, and is greater than the tokens that were known when that hold began.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::clock::Moment;
use crate::sim::stage::Stage;

/// What happened to WebSocket clients. The counts show that a run covered each case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WebSocketEvent {
    /// A grant in response to the long poll that followed a first `waiting`.
    GrantedInFirstLongPoll,
    /// Any other grant.
    Granted,
    /// A confirmed renewal.
    Renewed,
    /// A hold was left to expire.
    Abandoned,
    /// A client dropped its connection.
    Cut,
}

/// What a client may assume about one hold.
#[derive(Debug)]
struct Promise {
    lock: String,
    began: Moment,
    /// Since when the hold has had its queue position without a gap.
    queued_since: Moment,
    /// The fencing token, and when the client first received it.
    grant: Option<(u64, Moment)>,
    until: Moment,
}

#[derive(Default)]
struct Holds {
    by_id: BTreeMap<String, Promise>,
    events: BTreeMap<WebSocketEvent, u64>,
}

#[derive(Clone)]
pub(in crate::sim) struct HoldChecker {
    stage: Stage,
    holds: Arc<Mutex<Holds>>,
}

impl HoldChecker {
    pub(in crate::sim) fn new(stage: Stage) -> Self {
        Self { stage, holds: Arc::default() }
    }

    pub(in crate::sim) fn events(&self) -> BTreeMap<WebSocketEvent, u64> {
        self.holds.lock().events.clone()
    }

    pub(super) fn count(&self, event: WebSocketEvent) {
        *self.holds.lock().events.entry(event).or_default() += 1;
    }

    pub(super) fn trace(&self, what: fmt::Arguments<'_>) {
        self.stage.note(format_args!("websocket: {what}"));
    }

    pub(super) fn begin(&self, id: &str, lock: &str) {
        let now = Moment::now();
        let promise = Promise { lock: lock.to_owned(), began: now, queued_since: now, grant: None, until: Moment(0) };
        self.holds.lock().by_id.insert(id.to_owned(), promise);
    }

    pub(super) fn waiting(&self, id: &str, until: Moment) {
        self.update(id, |hold, now| {
            if hold.grant.is_some() {
                return Some("a granted hold is waiting again");
            }
            if now >= hold.until {
                hold.queued_since = now;
            }
            hold.until = hold.until.max(until);
            None
        });
    }

    pub(super) fn held(&self, id: &str, token: u64, until: Moment) {
        self.update(id, |hold, now| {
            // A queue position promises nothing about the length of the grant.
            hold.until = if hold.grant.is_some() { hold.until.max(until) } else { until };
            (hold.grant.get_or_insert((token, now)).0 != token).then_some("the token of a hold changed")
        });
        let holds = self.holds.lock();
        let hold = &holds.by_id[id];
        for (other_id, other) in holds.by_id.iter().filter(|(key, other)| other.lock == hold.lock && *key != id) {
            if let Some(problem) = conflict(other, hold).or_else(|| conflict(hold, other)) {
                self.violation(format_args!("{problem}: {id} {hold:?} and {other_id} {other:?}"));
            }
        }
    }

    pub(super) fn lost(&self, id: &str, reason: &str) {
        self.update(id, |hold, now| {
            (now < hold.until || reason == "released").then_some("a hold was lost before the promised time")
        });
    }

    /// Call this before the first release request is sent.
    pub(super) fn releasing(&self, id: &str) {
        self.update(id, |hold, now| {
            hold.until = hold.until.min(now);
            None
        });
    }

    pub(super) fn rejected(&self, request: &Value, error: &Value) {
        self.violation(format_args!("a valid request was rejected: {request}: {error}"));
    }

    /// Applies `change` to a hold, and reports the problem that it returns.
    fn update(&self, id: &str, change: impl FnOnce(&mut Promise, Moment) -> Option<&'static str>) {
        let mut holds = self.holds.lock();
        let hold = holds.by_id.get_mut(id).expect("the hold has begun");
        if let Some(problem) = change(hold, Moment::now()) {
            self.violation(format_args!("{problem}: {id} {hold:?}"));
        }
    }

    fn violation(&self, problem: fmt::Arguments<'_>) {
        self.stage.violation(format!("C16 (Hold keeps its promises): on the WebSocket, {problem}"));
    }
}

/// Returns the promise to `first` that the grant of `second` breaks. Both are holds of the same lock.
fn conflict(first: &Promise, second: &Promise) -> Option<&'static str> {
    let (token, granted) = second.grant?;
    let is_promised = granted < first.until;
    match first.grant {
        None => (is_promised && first.queued_since < second.began).then_some("a hold overtook a queued one"),
        Some((other, _)) if other == token => Some("two holds have the same token"),
        Some((other, _)) if other < token => is_promised.then_some("two holds have the lock at once"),
        Some((_, received)) => (received < second.began).then_some("a later hold has a smaller token"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn promise(began: u64, grant: Option<(u64, u64)>, until: u64) -> Promise {
        let (began, grant) = (Moment(began), grant.map(|(token, at)| (token, Moment(at))));
        Promise { lock: "a".to_owned(), began, queued_since: began, grant, until: Moment(until) }
    }

    #[test]
    fn each_broken_promise_is_found() {
        let second = promise(20, Some((5, 30)), 90);
        for (first, problem) in [
            (promise(10, Some((4, 11)), 30), None),
            (promise(10, Some((4, 11)), 31), Some("two holds have the lock at once")),
            (promise(10, Some((5, 11)), 12), Some("two holds have the same token")),
            (promise(10, Some((6, 11)), 12), Some("a later hold has a smaller token")),
            (promise(10, None, 30), None),
            (promise(21, None, 99), None),
            (promise(10, None, 31), Some("a hold overtook a queued one")),
        ] {
            assert_eq!(conflict(&first, &second), problem, "{first:?}");
        }
    }
}
