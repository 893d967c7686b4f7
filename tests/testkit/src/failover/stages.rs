//! Where the time of a failover goes, by what the surviving nodes logged.

use std::time::Duration;

use serde_json::json;

use crate::clock::Moment;
use crate::percentiles::Percentiles;

/// A follower's word that it campaigns: it saw the leader's process gone, or waited in vain (openraft's own, when its
/// level is shown).
const CAMPAIGN_MESSAGES: [&str; 2] = ["the leader's process has exited", "trigger pre-vote"];
/// A node's word of the leader that it knows.
const LEADER_CHANGED_MESSAGE: &str = "leader changed";
const DAY_US: u64 = 24 * 3600 * 1_000_000;
/// What lies further back belongs to an earlier end.
const FAILOVER_DURATION_MAX: Duration = Duration::from_secs(60);

/// Times after the end of a leader.
#[derive(Debug, Clone, Copy)]
pub struct FailoverStages {
    /// Until the first survivor campaigns.
    pub until_campaign: Duration,
    /// Until the next leader knows that it leads.
    pub until_elected: Duration,
}

impl FailoverStages {
    /// From all that the survivors, by id, have logged.
    #[must_use]
    pub fn from_logs(logs: &[(u64, String)], failed_at: Moment) -> Option<Self> {
        let failed_at_us = failed_at.time_of_day_us();
        let after = |line: &str| {
            let since = (time_of_day_us(line)? + DAY_US - failed_at_us) % DAY_US;
            let since = Duration::from_micros(since);
            (since < FAILOVER_DURATION_MAX).then_some(since)
        };
        let first_logged = |text: &str, word: &str| {
            let lines = text.lines().filter(|line| line.contains(word)).filter_map(&after);
            lines.min()
        };
        let until_campaign = logs
            .iter()
            .flat_map(|(_, text)| CAMPAIGN_MESSAGES.iter().filter_map(|word| first_logged(text, word)))
            .min()?;
        let until_elected = logs.iter().filter_map(|(node, text)| {
            let leader_field = format!("leader={node}");
            let is_own_election =
                |line: &&str| line.contains(LEADER_CHANGED_MESSAGE) && line.split(' ').any(|word| word == leader_field);
            let lines = text.lines().filter(is_own_election).filter_map(&after);
            lines.min()
        });
        Some(Self { until_campaign, until_elected: until_elected.min()? })
    }

    /// Of many ends, for a program: what each stage took.
    #[must_use]
    pub fn to_json(samples: &[(Self, Duration)]) -> serde_json::Value {
        let percentiles = |duration_of: fn(&(Self, Duration)) -> Duration| {
            Percentiles::new(samples.iter().map(duration_of).collect()).to_json()
        };
        json!({
            "until_noticed": percentiles(|(stages, _)| stages.until_campaign),
            "election": percentiles(|(stages, _)| stages.until_elected.saturating_sub(stages.until_campaign)),
            "until_next_grant": percentiles(|(stages, granted)| granted.saturating_sub(stages.until_elected)),
        })
    }
}

/// Of a log line that begins with an RFC 3339 time of UTC.
fn time_of_day_us(line: &str) -> Option<u64> {
    let time = line.split_once('T')?.1.split_once('Z')?.0;
    let mut parts = time.split([':', '.']);
    let (hours, minutes, seconds) = (parts.next()?, parts.next()?, parts.next()?);
    let whole = hours.parse::<u64>().ok()? * 3600 + minutes.parse::<u64>().ok()? * 60 + seconds.parse::<u64>().ok()?;
    let micros = format!("{:0<6.6}", parts.next().unwrap_or("0"));
    Some(whole * 1_000_000 + micros.parse::<u64>().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_of_day_is_parsed_from_log_line() {
        assert_eq!(time_of_day_us("2026-11-25T01:02:03.000450Z  INFO x"), Some(3_723_000_450));
        assert_eq!(time_of_day_us("2026-11-25T00:00:01.5Z"), Some(1_500_000));
        assert_eq!(time_of_day_us("no time"), None);
    }
}
