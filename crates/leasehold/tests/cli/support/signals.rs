//! Makes the tests independent of the signal dispositions that the test binary inherits.

use std::sync::Once;

use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

/// `nohup` ignores HUP, a script's background job ignores INT and QUIT, and `perf` ignores USR2.
const COMMONLY_IGNORED: [Signal; 4] = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::USR2];

/// Gives processes that are started from now on the default action for commonly ignored signals. An ignored signal
/// stays ignored across `exec`, so a test that sends it would hang.
///
/// Restoring the default action directly requires `unsafe`. Instead, this installs a handler without any effect, which
/// `exec` resets to the default. Signals that are not ignored get no handler, so Ctrl-C still stops the tests.
pub(crate) fn reset_for_children() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let ignored = mask.map_or(0, |mask| u64::from_str_radix(mask.trim(), 16).unwrap());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        for number in COMMONLY_IGNORED.map(Signal::as_raw) {
            if ignored >> (number - 1) & 1 == 1 {
                let _context = runtime.enter();
                // tokio keeps the handler after the listener and the runtime are dropped.
                drop(signal(SignalKind::from_raw(number)).unwrap());
            }
        }
        // Dropping the runtime would panic if the caller is an async test.
        runtime.shutdown_background();
    });
}
