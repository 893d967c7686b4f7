//! Plays the shared vectors. `tests/vectors` has symbolic links to them, which `cargo package` follows.

use std::sync::Arc;
use std::time::Duration;

use leasehold_proto::v1;
use serde_json::{Value, json};
use tonic::Code;

use super::constants::*;
use super::liveness::Liveness;
use super::pool::Pool;
use super::verdict::Verdict;
use crate::clock::{Clock, Moment, TimeSource};
use crate::options::ClientOptions;

struct Origin;

impl TimeSource for Origin {
    fn boottime(&self) -> Duration {
        Duration::ZERO
    }
}

fn duration(ms: &Value) -> Option<Duration> {
    ms.as_u64().map(Duration::from_millis)
}

fn moment(ms: &Value) -> Option<Moment> {
    duration(ms).map(|duration| Clock::new(Arc::new(Origin)).now().after(duration))
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|name| name.as_str().unwrap()).collect()
}

/// Returns the steps of all cases. The first step of each case resets the state.
fn steps(text: &str) -> Vec<Value> {
    let cases: Vec<Value> = serde_json::from_str(text).unwrap();
    assert!(!cases.is_empty());
    cases.iter().flat_map(|case| case["steps"].as_array().unwrap().clone()).collect()
}

#[test]
fn pool_matches_vectors() {
    let steps = steps(include_str!("../../tests/vectors/pool.json"));
    let mut pool = Pool::default();
    for step in &steps {
        let (now, since) = (moment(&step["at"]).unwrap(), || moment(&step["since"]).unwrap());
        let address = step["address"].as_str().unwrap_or_default();
        match step["do"].as_str().unwrap() {
            "start" => {
                pool = Pool::default();
                pool.replace(&[], &names(&step["addresses"]));
            }
            "success" => pool.on_success(address, now),
            "failure" => assert_eq!(pool.on_failure(address, since(), now), step["reconnect"], "{step}"),
            "timeout" => {
                let reconnect = pool.is_timeout_a_failure(address, since()) && pool.on_failure(address, since(), now);
                assert_eq!(reconnect, step["reconnect"], "{step}");
            }
            "role" => assert_eq!(pool.on_role(address, step["leader"] == true, now), step["search"], "{step}"),
            "delay" => pool.delay(address, duration(&step["delay_ms"]).unwrap(), now),
            "replace" => pool.replace(&names(&step["removed"]), &names(&step["added"])),
            other => panic!("unknown event {other:?}"),
        }
        if let Some(order) = step.get("order") {
            assert_eq!(pool.addresses().collect::<Vec<_>>(), names(order), "{step}");
        }
        if let Some(not_before) = step.get("not_before") {
            assert_eq!(pool.not_before().max(Some(now)), moment(not_before).max(Some(now)), "{step}");
        }
    }
}

#[test]
fn liveness_matches_vectors() {
    let mut liveness = Liveness::new(Duration::ZERO);
    for step in steps(include_str!("../../tests/vectors/liveness.json")) {
        let (now, round_trip) = (moment(&step["at"]).unwrap(), duration(&step["round_trip_ms"]));
        match step["do"].as_str().unwrap() {
            "open" => liveness = Liveness::new(round_trip.unwrap()),
            "busy" => liveness.on_busy(now),
            "message" => liveness.on_message(now, round_trip),
            "check" => {
                let action = liveness.check(now, step["busy"] == true);
                assert_eq!(format!("{action:?}").to_lowercase(), step["action"], "{step}");
            }
            other => panic!("unknown event {other:?}"),
        }
        assert_eq!(liveness.due_at(), moment(&step["due_at"]), "{step}");
    }
}

#[test]
fn constants_match_vectors() {
    let shared: Value = serde_json::from_str(include_str!("../../tests/vectors/constants.json")).unwrap();
    let own = json!({
        "silence_ms": SILENCE.as_millis(),
        "ping_wait_ms": PING_WAIT.as_millis(),
        "ping_wait_round_trips": PING_WAIT_ROUND_TRIPS,
        "ping_waits": PING_WAITS,
        "leader_cooldown_ms": LEADER_COOLDOWN.as_millis(),
        "search_backoff_min_ms": SEARCH_BACKOFF_MIN.as_millis(),
        "search_backoff_max_ms": SEARCH_BACKOFF_MAX.as_millis(),
        "reconnect_interval_ms": RECONNECT_INTERVAL.as_millis(),
        "slow_down_default_ms": SLOW_DOWN_DEFAULT.as_millis(),
        "slow_down_max_ms": SLOW_DOWN_MAX.as_millis(),
        "gap_delay_ms": GAP_DELAY.as_millis(),
        "unreachable_ms": ClientOptions::new(["a:1"]).call_timeout.as_millis(),
        "try_lock_ms": TRY_LOCK.as_millis(),
        "release_wait_ms": RELEASE_WAIT.as_millis(),
        "pause_ms": PAUSE.as_millis(),
        "pauses_max": PAUSES_MAX,
        "pending_releases_max": PENDING_RELEASES_MAX,
    });
    for (name, value) in own.as_object().unwrap() {
        assert_eq!(*value, shared[name], "{name}");
    }
}

#[test]
fn verdict_follows_reason_and_code() {
    let slow_down = |ms| Verdict::SlowDown(Duration::from_millis(ms));
    for (code, reason, retry_after_ms, verdict, for_renewal) in [
        (Code::Unavailable, "RATE_LIMITED", 300, slow_down(300), slow_down(300)),
        (Code::Unavailable, "RATE_LIMITED", 60_000, slow_down(5_000), slow_down(5_000)),
        (Code::Unavailable, "BUSY", 0, slow_down(1_000), slow_down(1_000)),
        (Code::Unavailable, "NO_LEADER", 300, Verdict::Failed, Verdict::Failed),
        (Code::Unknown, "FATE_UNKNOWN", 0, Verdict::Failed, Verdict::Failed),
        (Code::Unauthenticated, "TOKEN_UNKNOWN", 0, Verdict::Final, Verdict::Failed),
        (Code::ResourceExhausted, "LIMIT_REACHED", 0, Verdict::Final, Verdict::Failed),
    ] {
        let error = v1::Error { code: code.into(), reason: reason.to_owned(), retry_after_ms, ..Default::default() };
        assert_eq!((Verdict::of(&error), Verdict::of_renewal(&error)), (verdict, for_renewal), "{reason}");
    }
}
