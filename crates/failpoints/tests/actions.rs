//! Tests for failpoint actions.
#![cfg(feature = "failpoints")]
#![allow(clippy::unwrap_used)]

use leasehold_failpoints::failpoint;
use leasehold_failpoints::registry::{self, Status};
use std::io::ErrorKind;
use tokio::sync::Mutex;

/// Serializes the tests, because failpoints are global to the process.
static TEST_LOCK: Mutex<()> = Mutex::const_new(());
const POLLS_MAX: usize = 10_000_000;

fn status(name: &str) -> Status {
    registry::list().into_iter().find(|status| status.name == name).unwrap()
}

#[test]
fn error_action_respects_after_and_times() {
    let _guard = TEST_LOCK.blocking_lock();
    let before = status("log::append::before").hits;
    registry::set("log::append::before", "error(ENOSPC),after=1,times=2").unwrap();
    let results: Vec<_> = (0..4).map(|_| failpoint!("log::append::before").map_err(|error| error.kind())).collect();
    let full = Err(ErrorKind::StorageFull);
    assert_eq!(results, [Ok(()), full, full, Ok(())]);
    let after = status("log::append::before");
    assert_eq!((after.hits - before, after.fired), (4, 2));
    registry::clear();
    assert_eq!(status("log::append::before").action, "off");
}

#[test]
fn skip_action_skips_step() {
    let _guard = TEST_LOCK.blocking_lock();
    registry::set("log::sync::before", "skip").unwrap();
    assert!(!failpoint!("log::sync::before", step).unwrap());
    registry::clear();
    assert!(failpoint!("log::sync::before", step).unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn pause_lasts_until_disabled_without_blocking_other_tasks() {
    let _guard = TEST_LOCK.lock().await;
    registry::set("grant::answer::before", "pause").unwrap();
    let task = tokio::spawn(async { failpoint!("grant::answer::before", pass) });
    let mut polls = 0;
    while status("grant::answer::before").paused == 0 {
        polls += 1;
        assert!(polls < POLLS_MAX, "the task never reached the failpoint");
        tokio::task::yield_now().await;
    }
    // The only worker thread still runs other tasks.
    tokio::spawn(async {}).await.unwrap();
    assert!(!task.is_finished());
    registry::set("grant::answer::before", "off").unwrap();
    task.await.unwrap();
    assert_eq!(status("grant::answer::before").paused, 0);
}

#[test]
fn unsupported_action_or_unknown_failpoint_is_rejected() {
    let _guard = TEST_LOCK.blocking_lock();
    assert!(registry::set("grant::answer::before", "error(EIO)").unwrap_err().to_string().contains("cannot do"));
    assert!(registry::set("log::append::before", "skip").is_err());
    assert!(registry::set("no::such::point", "abort").unwrap_err().to_string().contains("no failpoint"));
}
