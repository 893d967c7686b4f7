//! Breaks a failover down into stages, using the logs of the surviving nodes.

use std::time::Duration;

use leasehold_testkit::clock::Moment;
use leasehold_testkit::percentiles::Percentiles;
use serde_json::json;

/// Log messages that show that a follower is campaigning, either because it detected the leader's exit or because its
/// election timeout expired. The latter message comes from openraft and depends on the log level.
const CAMPAIGN_MESSAGES: [&str; 2] = ["the leader's process has exited", "trigger pre-vote"];
/// Logged when a node learns of a new leader.
const LEADER_CHANGED_MESSAGE: &str = "leader changed";
const MICROS_PER_DAY: u64 = 24 * 3600 * 1_000_000;
/// Maximum duration of a failover. Log lines outside this window belong to an earlier failover.
const FAILOVER_DURATION_MAX: Duration = Duration::from_secs(60);

/// Durations measured from the failure of the leader.
#[derive(Debug, Clone, Copy)]
pub struct FailoverStages {
    /// Time until the first surviving node campaigns.
    pub time_to_campaign: Duration,
    /// Time until the new leader logs its own election.
    pub time_to_election: Duration,
}

impl FailoverStages {
    /// Extracts the stages from the surviving nodes' logs, given as pairs of node id and log text.
    #[must_use]
    pub fn from_logs(logs: &[(u64, String)], failed_at: Moment) -> Option<Self> {
        let failed_at_us = failed_at.time_of_day_us();
        let after = |line: &str| {
            let since = (time_of_day_us(line)? + MICROS_PER_DAY - failed_at_us) % MICROS_PER_DAY;
            let since = Duration::from_micros(since);
            (since < FAILOVER_DURATION_MAX).then_some(since)
        };
        let is_campaign = |line: &&str| CAMPAIGN_MESSAGES.iter().any(|message| line.contains(message));
        let lines = logs.iter().flat_map(|(_, text)| text.lines());
        let time_to_campaign = lines.filter(is_campaign).filter_map(&after).min()?;
        let until_elected = logs.iter().filter_map(|(node, text)| {
            let leader_field = format!("leader={node}");
            let is_own_election =
                |line: &&str| line.contains(LEADER_CHANGED_MESSAGE) && line.split(' ').any(|word| word == leader_field);
            text.lines().filter(is_own_election).filter_map(&after).min()
        });
        Some(Self { time_to_campaign, time_to_election: until_elected.min()? })
    }

    /// Returns percentiles of each stage's duration across several failovers: until a node campaigns, from then until
    /// it is elected, and from then until the next grant.
    pub(super) fn percentiles(samples: &[(Self, Duration)]) -> [Percentiles; 3] {
        let stage =
            |duration: fn(&(Self, Duration)) -> Duration| Percentiles::new(samples.iter().map(duration).collect());
        [
            stage(|(stages, _)| stages.time_to_campaign),
            stage(|(stages, _)| stages.time_to_election.saturating_sub(stages.time_to_campaign)),
            stage(|(stages, granted)| granted.saturating_sub(stages.time_to_election)),
        ]
    }

    #[must_use]
    pub fn to_json(samples: &[(Self, Duration)]) -> serde_json::Value {
        let [campaign, election, grant] = Self::percentiles(samples).map(|stage| stage.to_json());
        json!({ "until_noticed": campaign, "election": election, "until_next_grant": grant })
    }
}

/// Parses the time of day from a log line that starts with an RFC 3339 UTC timestamp.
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
