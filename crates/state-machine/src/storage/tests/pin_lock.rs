//! Tests for the interaction of pins and writers.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use super::super::pin_lock::PinLock;
use super::super::{PIN_CHANGED_ROWS_MAX, PIN_WAIT_MS_MAX};
use super::*;

const SHORT_TIMEOUT: Duration = Duration::from_millis(50);
const LONG_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn write_blocks_until_all_pins_are_dropped() {
    let (_dir, checkpoint) = checkpoint_with_rows(&sample_rows(100, 1));
    let pins = [checkpoint.pin(), checkpoint.pin()];
    let (done_tx, done_rx) = channel();
    let writer = std::thread::spawn({
        let checkpoint = checkpoint.clone();
        move || {
            checkpoint.write(rows_to_changes(&sample_rows(100, 2))).unwrap();
            done_tx.send(()).unwrap();
        }
    });
    for pin in pins {
        assert!(checkpoint.is_pinned());
        assert!(!checkpoint.wait_until_unpinned(Duration::ZERO));
        assert_eq!(done_rx.recv_timeout(SHORT_TIMEOUT), Err(RecvTimeoutError::Timeout));
        assert_eq!(checkpoint_rows(&checkpoint).unwrap(), sample_rows(100, 1));
        drop(pin);
    }
    done_rx.recv_timeout(LONG_TIMEOUT).unwrap();
    writer.join().unwrap();
    assert!(!checkpoint.is_pinned());
    assert!(checkpoint.wait_until_unpinned(Duration::ZERO));
    assert_eq!(checkpoint_rows(&checkpoint).unwrap(), sample_rows(100, 2));
}

#[test]
fn pin_waits_for_active_writer() {
    let lock = PinLock::default();
    let guard = lock.write();
    std::thread::scope(|scope| {
        let (pinned_tx, pinned_rx) = channel();
        let lock = &lock;
        scope.spawn(move || {
            lock.pin();
            pinned_tx.send(()).unwrap();
            lock.unpin();
        });
        assert_eq!(pinned_rx.recv_timeout(SHORT_TIMEOUT), Err(RecvTimeoutError::Timeout));
        drop(guard);
        pinned_rx.recv_timeout(LONG_TIMEOUT).unwrap();
    });
}

#[test]
fn changed_row_limit_applies_only_while_pinned() {
    let lock = PinLock::default();
    assert!(!lock.is_pin_limit_exceeded(PIN_CHANGED_ROWS_MAX + 1));
    lock.pin();
    assert!(!lock.is_pin_limit_exceeded(PIN_CHANGED_ROWS_MAX));
    assert!(lock.is_pin_limit_exceeded(PIN_CHANGED_ROWS_MAX + 1));
    lock.unpin();
    assert!(!lock.is_pin_limit_exceeded(PIN_CHANGED_ROWS_MAX + 1));
}

/// Slow because it waits for `PIN_WAIT_MS_MAX` to elapse.
#[test]
fn pin_limit_is_exceeded_when_writer_waits_too_long() {
    let lock = PinLock::default();
    lock.pin();
    std::thread::scope(|scope| {
        scope.spawn(|| drop(lock.write()));
        assert!(!lock.wait_until_unpinned(Duration::from_millis(PIN_WAIT_MS_MAX / 2)));
        assert!(!lock.is_pin_limit_exceeded(0));
        while !lock.is_pin_limit_exceeded(0) {
            assert!(!lock.wait_until_unpinned(SHORT_TIMEOUT));
        }
        lock.unpin();
    });
    lock.pin();
    assert!(!lock.is_pin_limit_exceeded(0), "a new pin resets the limit");
    lock.unpin();
}
