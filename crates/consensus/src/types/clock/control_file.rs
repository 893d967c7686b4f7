//! Reads a clock's skew from a file that may change at any time, for tests.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;

use super::ClockSkew;

/// Maximum rate error: ±50 %, far beyond that of any real clock.
const RATE_PPM_MAX: i64 = 500_000;
/// Maximum wall-clock offset: ten years.
const WALL_OFFSET_S_MAX: i64 = 315_360_000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the skew in `file`, and keeps it up to date until it is dropped.
pub(super) fn follow(file: &Path) -> io::Result<Arc<Mutex<ClockSkew>>> {
    let initial = read(file)?.ok_or_else(|| {
        io::Error::other(format!(
            "{}: expected two integers: RATE_PPM (-{RATE_PPM_MAX} to {RATE_PPM_MAX}) and WALL_OFFSET_S \
             (-{WALL_OFFSET_S_MAX} to {WALL_OFFSET_S_MAX})",
            file.display()
        ))
    })?;
    let skew = Arc::new(Mutex::new(initial));
    let weak = Arc::downgrade(&skew);
    let file = file.to_owned();
    std::thread::Builder::new().name("steered-clock".into()).spawn(move || poll(&file, &weak))?;
    Ok(skew)
}

fn poll(file: &Path, skew: &Weak<Mutex<ClockSkew>>) {
    while let Some(skew) = skew.upgrade() {
        // Ignore errors: the file may be partially written, and is polled again shortly.
        if let Ok(Some(current)) = read(file) {
            *skew.lock() = current;
        }
        drop(skew);
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn read(file: &Path) -> io::Result<Option<ClockSkew>> {
    Ok(parse(&fs::read_to_string(file)?))
}

fn parse(text: &str) -> Option<ClockSkew> {
    let mut words = text.split_whitespace().map(str::parse::<i64>);
    let rate_ppm = words.next()?.ok()?;
    let wall_offset_s = words.next()?.ok()?;
    let is_in_range = rate_ppm.abs() <= RATE_PPM_MAX && wall_offset_s.abs() <= WALL_OFFSET_S_MAX;
    (is_in_range && words.next().is_none()).then_some(ClockSkew { rate_ppm, wall_offset_s })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::clock::Clock;

    #[test]
    fn parse_accepts_only_two_integers_in_range() {
        assert_eq!(parse("-1000 3600\n"), Some(ClockSkew { rate_ppm: -1_000, wall_offset_s: 3_600 }));
        for text in ["", "1", "1 2 3", "500001 0", "0 -315360001", "x 0"] {
            assert_eq!(parse(text), None, "{text:?}");
        }
    }

    #[test]
    fn running_clock_picks_up_file_changes() {
        let temp_dir = tempfile::tempdir().unwrap();
        let file = temp_dir.path().join("clock");
        fs::write(&file, "nonsense").unwrap();
        assert!(Clock::from_control_file(&file).is_err());
        fs::write(&file, "0 0").unwrap();
        let clock = Clock::from_control_file(&file).unwrap();
        fs::write(&file, "0 -3600").unwrap();
        let hour = Duration::from_secs(3_600);
        let system = Clock::system();
        let start = system.monotonic();
        while system.unix_time().saturating_sub(clock.unix_time()) < hour - Duration::from_secs(1) {
            assert!(system.monotonic() - start < Duration::from_secs(10), "skew not applied");
            std::thread::yield_now();
        }
    }
}
