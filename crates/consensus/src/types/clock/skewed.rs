//! A clock whose rate and offset can be changed at run time, for tests.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;

use super::{SystemTimeSource, TimeSource};

/// Maximum rate error: ±50 %, far beyond that of any real clock.
const RATE_PPM_MAX: i64 = 500_000;
/// Maximum wall-clock offset: ten years.
const WALL_OFFSET_S_MAX: i64 = 315_360_000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct ClockSkew {
    rate_ppm: i64,
    wall_offset_s: i64,
}

impl ClockSkew {
    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace().map(str::parse::<i64>);
        let (rate_ppm, wall_offset_s) = (words.next()?.ok()?, words.next()?.ok()?);
        let is_in_range = rate_ppm.abs() <= RATE_PPM_MAX && wall_offset_s.abs() <= WALL_OFFSET_S_MAX;
        (is_in_range && words.next().is_none()).then_some(Self { rate_ppm, wall_offset_s })
    }

    fn read(file: &Path) -> io::Result<Option<Self>> {
        Ok(Self::parse(&fs::read_to_string(file)?))
    }
}

/// The clock's reading at the last change of skew. Later readings are computed from it, so the clock never goes
/// backward.
#[derive(Debug)]
struct SkewAnchor {
    real_time: Duration,
    reading: Duration,
    skew: ClockSkew,
}

impl SkewAnchor {
    fn monotonic(&self, real_time: Duration) -> Duration {
        let elapsed = i128::try_from(real_time.saturating_sub(self.real_time).as_nanos()).unwrap_or(i128::MAX);
        let scaled = elapsed.saturating_mul(i128::from(1_000_000 + self.skew.rate_ppm)) / 1_000_000;
        self.reading + Duration::from_nanos(u64::try_from(scaled).unwrap_or(0))
    }
}

/// See [`Clock::from_control_file`](super::Clock::from_control_file).
pub(super) struct SkewedTime {
    anchor: Mutex<SkewAnchor>,
}

impl SkewedTime {
    pub(super) fn from_file(file: &Path) -> io::Result<Arc<Self>> {
        let skew = ClockSkew::read(file)?.ok_or_else(|| {
            io::Error::other(format!(
                "{}: expected two integers: RATE_PPM (-{RATE_PPM_MAX} to {RATE_PPM_MAX}) and WALL_OFFSET_S \
                 (-{WALL_OFFSET_S_MAX} to {WALL_OFFSET_S_MAX})",
                file.display()
            ))
        })?;
        let real_time = SystemTimeSource.monotonic();
        let time = Arc::new(Self { anchor: Mutex::new(SkewAnchor { real_time, reading: real_time, skew }) });
        let (weak, file) = (Arc::downgrade(&time), file.to_owned());
        std::thread::Builder::new().name("steered-clock".into()).spawn(move || Self::poll_file(&weak, &file))?;
        Ok(time)
    }

    /// Polls the file until the clock is dropped.
    fn poll_file(time: &Weak<Self>, file: &Path) {
        while let Some(time) = time.upgrade() {
            // Ignore errors: the file may be partially written, and is polled again shortly.
            if let Ok(Some(skew)) = ClockSkew::read(file) {
                time.set_skew(skew, SystemTimeSource.monotonic());
            }
            drop(time);
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn set_skew(&self, skew: ClockSkew, real_time: Duration) {
        let mut anchor = self.anchor.lock();
        if anchor.skew != skew {
            // Keep the current reading, and apply the new rate from this point.
            *anchor = SkewAnchor { reading: anchor.monotonic(real_time), real_time, skew };
        }
    }
}

impl TimeSource for SkewedTime {
    fn monotonic(&self) -> Duration {
        let anchor = self.anchor.lock();
        // Read the system clock under the lock. A concurrent change of skew could otherwise make the result go
        // backward.
        anchor.monotonic(SystemTimeSource.monotonic())
    }

    fn unix_time(&self) -> Duration {
        let (real_time, offset) = (SystemTimeSource.unix_time(), self.anchor.lock().skew.wall_offset_s);
        let offset_by = Duration::from_secs(offset.unsigned_abs());
        if offset < 0 { real_time.saturating_sub(offset_by) } else { real_time + offset_by }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_accepts_only_two_integers_in_range() {
        assert_eq!(ClockSkew::parse("-1000 3600\n"), Some(ClockSkew { rate_ppm: -1_000, wall_offset_s: 3_600 }));
        for text in ["", "1", "1 2 3", "500001 0", "0 -315360001", "x 0"] {
            assert_eq!(ClockSkew::parse(text), None, "{text:?}");
        }
    }

    #[test]
    fn rate_change_keeps_clock_monotonic() {
        let skew = ClockSkew { rate_ppm: 500_000, wall_offset_s: 0 };
        let start = Duration::from_secs(10);
        let time = SkewedTime { anchor: Mutex::new(SkewAnchor { real_time: start, reading: start, skew }) };
        let at = |seconds| time.anchor.lock().monotonic(Duration::from_secs(seconds));
        assert_eq!(at(12), Duration::from_secs(13));
        time.set_skew(ClockSkew { rate_ppm: -500_000, wall_offset_s: 0 }, Duration::from_secs(12));
        assert_eq!(at(12), Duration::from_secs(13));
        assert_eq!(at(14), Duration::from_secs(14));
    }

    #[test]
    fn running_clock_picks_up_file_changes() {
        let temp_dir = tempfile::tempdir().unwrap();
        let file = temp_dir.path().join("clock");
        fs::write(&file, "nonsense").unwrap();
        assert!(SkewedTime::from_file(&file).is_err());
        fs::write(&file, "0 0").unwrap();
        let time = SkewedTime::from_file(&file).unwrap();
        fs::write(&file, "0 -3600").unwrap();
        let hour = Duration::from_secs(3_600);
        let start = SystemTimeSource.monotonic();
        while SystemTimeSource.unix_time().saturating_sub(time.unix_time()) < hour - Duration::from_secs(1) {
            assert!(SystemTimeSource.monotonic() - start < Duration::from_secs(10), "skew not applied");
            std::thread::yield_now();
        }
    }
}
