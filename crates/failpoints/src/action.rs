//! Failpoint actions and their text syntax.

use std::fmt;
use std::time::Duration;

use rustix::io::Errno;

use crate::Kind;

/// The longest allowed delay, so that a typo cannot stall a node for hours.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// The fault that a failpoint injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Kills the process, like `kill -9`.
    Abort,
    /// Fails the step with this error.
    Error(Errno),
    /// Delays the step by this duration.
    Delay(Duration),
    /// Blocks the step until the failpoint is reconfigured.
    Pause,
    Skip,
}

impl Action {
    /// Returns whether a failpoint of this kind supports the action.
    pub(crate) fn is_allowed_for(self, kind: Kind) -> bool {
        match self {
            Self::Abort | Self::Delay(_) | Self::Pause => true,
            Self::Error(_) => matches!(kind, Kind::Fallible | Kind::FallibleSkippable),
            Self::Skip => matches!(kind, Kind::Skippable | Kind::FallibleSkippable),
        }
    }
}

/// An action and the hits on which it fires: `ACTION[,after=N][,times=N]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) action: Action,
    /// The number of hits to ignore before the action first fires.
    pub(crate) after: u64,
    /// The maximum number of times the action fires, or `None` for no limit.
    pub(crate) times: Option<u64>,
}

impl Plan {
    /// Parses a plan. Returns `None` for `off`. Errors describe the expected syntax.
    pub(crate) fn parse(text: &str) -> Result<Option<Self>, String> {
        let mut words = text.trim().split(',');
        let word = words.next().unwrap_or_default();
        let Some(action) = parse_action(word)? else { return Ok(None) };
        let mut plan = Self { action, after: 0, times: None };
        for word in words {
            let number = |text: &str| text.parse().map_err(|_| format!("{word}: that is no number"));
            match word.split_once('=') {
                Some(("after", count)) => plan.after = number(count)?,
                Some(("times", count)) => plan.times = Some(number(count)?),
                _ => return Err(format!("{word}: neither after=N nor times=N")),
            }
        }
        Ok(Some(plan))
    }
}

fn parse_action(word: &str) -> Result<Option<Action>, String> {
    let (name, argument) = match word.split_once('(') {
        Some((name, rest)) => (name, rest.strip_suffix(')').ok_or_else(|| format!("{word}: a ) is missing"))?),
        None => (word, ""),
    };
    Ok(Some(match (name, argument) {
        ("off", "") => return Ok(None),
        ("abort", "") => Action::Abort,
        ("pause", "") => Action::Pause,
        ("skip", "") => Action::Skip,
        ("error", "EIO") => Action::Error(Errno::IO),
        ("error", "ENOSPC") => Action::Error(Errno::NOSPC),
        ("delay", time) => {
            let ms = time.strip_suffix("ms").and_then(|ms| ms.parse().ok()).map(Duration::from_millis);
            Action::Delay(ms.filter(|time| *time <= DELAY_MAX).ok_or_else(|| {
                format!("{word}: a delay is written delay(250ms), and is at most {} ms", DELAY_MAX.as_millis())
            })?)
        }
        _ => return Err(format!("{word}: none of off, abort, error(EIO), error(ENOSPC), delay(Nms), pause, skip")),
    }))
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.action {
            Action::Abort => write!(f, "abort")?,
            Action::Error(Errno::NOSPC) => write!(f, "error(ENOSPC)")?,
            Action::Error(_) => write!(f, "error(EIO)")?,
            Action::Delay(time) => write!(f, "delay({}ms)", time.as_millis())?,
            Action::Pause => write!(f, "pause")?,
            Action::Skip => write!(f, "skip")?,
        }
        if self.after > 0 {
            write!(f, ",after={}", self.after)?;
        }
        if let Some(times) = self.times {
            write!(f, ",times={times}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_round_trips_through_parse_and_display() {
        let texts =
            ["abort", "error(EIO)", "error(ENOSPC),times=3", "delay(250ms),after=7,times=1", "pause", "skip,after=2"];
        for text in texts {
            assert_eq!(Plan::parse(text).unwrap().unwrap().to_string(), text);
        }
        assert_eq!(Plan::parse(" off\n"), Ok(None));
    }

    #[test]
    fn malformed_plan_is_rejected() {
        for text in [
            "",
            "abort()x",
            "error(EPERM)",
            "error",
            "delay",
            "delay(5)",
            "delay(99999999ms)",
            "abort,soon",
            "abort,after=x",
        ] {
            assert!(Plan::parse(text).is_err(), "{text}");
        }
    }
}
