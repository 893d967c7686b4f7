//! Builds the first command of a new or restored cluster.
//!
//! Resources that are guarded by fencing tokens outlive the cluster that issued the tokens. A replacement cluster that
//! starts with empty data directories must therefore issue higher tokens. It derives its first token from the wall
//! clock, and also from the backup if there is one: the clock may have been ahead when the lost cluster was
//! bootstrapped, and corrected since.
//!
//! A restore starts on one node, with only one clock. Its counters therefore start at a lower bound that does not
//! depend on the clock, and are raised to the current time when the grace period ends. By then all nodes have joined,
//! and nothing has been granted.

use std::sync::Arc;
use std::time::Duration;

use leasehold_state_machine::{
    BootstrapCluster, ChangeAccess, ChangeSetting, ClusterId, Command, LEVEL_DAPR_APP_IDS, Limits, Operation,
    Principal, RAISED_COUNTER_MAX, RestoreCluster, Setting, codec,
};

use crate::apply::published::PublishedState;
use crate::options::NodeOptions;
use crate::storage::backup::Backup;
use crate::storage::init_record::InitRecord;
use crate::storage::restore_options::RestoreOptions;
use crate::transport::peer_clocks::PeerClocks;
use crate::types::clock::EARLIEST_VALID_TIME;

/// How far the token and lease counters advance per second of wall-clock time. No cluster can issue tokens this fast,
/// because applying a grant takes longer than one increment. A new cluster therefore starts above every token of an
/// earlier cluster, even if it is bootstrapped immediately afterward.
const TOKENS_PER_SECOND: u128 = 1 << 20;

/// A backup's timestamp is rounded down to a multiple of this.
const BACKUP_TIME_RESOLUTION: Duration = Duration::from_secs(1);

/// The limit for the first command. The margin is for the rest of its entry, and for numbers that grow by the time it is
/// written.
const COMMAND_BYTES_MAX: usize = codec::BATCH_BYTES_MAX - (64 << 10);

/// The wall clock is too far behind to seed the counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ClockBehindError {
    #[error(
        "this node's clock is wrong: it is {days} days behind the date of this build. Fencing tokens are seeded from \
         the clock, so the cluster cannot be bootstrapped until the clock is corrected: check `date` and NTP"
    )]
    BeforeBuild { days: u64 },
    #[error(
        "this node's clock is {seconds} s behind the backup's timestamp: either this clock is wrong, or the backup's \
         timestamp is. Fencing tokens would go backwards, so the restore cannot start until the clock is past that \
         timestamp: check `date` and NTP"
    )]
    BeforeBackup { seconds: u64 },
}

/// Builds the bootstrap or restore command, in case this node has to propose it.
#[derive(Clone)]
pub(crate) struct BootstrapCommand {
    init_record: Arc<InitRecord>,
    requires_tokens: bool,
    drift_max_ppm: u32,
}

impl BootstrapCommand {
    pub(crate) fn new(options: &NodeOptions, init_record: Arc<InitRecord>) -> Self {
        let (requires_tokens, drift_max_ppm) = (options.bootstrap_requires_tokens, options.tuning.drift_max_ppm);
        Self { init_record, requires_tokens, drift_max_ppm }
    }

    /// Returns the commands of the cluster's first entry. `level` is the highest format level that all initial members
    /// support.
    pub(crate) fn build(&self, cluster: ClusterId, unix: Duration, level: u32) -> Result<Vec<Command>, String> {
        let restore = self.init_record.pending().and_then(|init| init.restore);
        // An empty cluster would at once grant the locks that clients of the lost one still hold.
        if cluster.is_restored() && restore.is_none() {
            let problem = "this node began a restore, and has lost its copy of the backup: move its data directory \
                           aside, restart it, and repeat `leasehold cluster init --from BACKUP`";
            return Err(problem.to_owned());
        }
        let operation = build_operation(restore.as_deref(), cluster, unix, level, self.drift_max_ppm);
        let mut commands = vec![Command::new(operation.map_err(|error| error.to_string())?)];
        // A backup has its own settings, which the clients of the lost cluster rely on.
        let has_backup = restore.is_some_and(|restore| restore.backup.is_some());
        if self.requires_tokens && !has_backup {
            let require = Command::new(Operation::ChangeAccess(ChangeAccess::RequireToken { enabled: true }));
            commands.push(Command { principal: Some(Principal::ClusterSecret.to_text()), ..require });
        }
        // Even without a backup, a restored cluster has clients, which may rely on the Dapr app id `default`.
        if !cluster.is_restored() && level >= LEVEL_DAPR_APP_IDS {
            let require = Command::new(Operation::ChangeSetting(ChangeSetting::Set(Setting::DaprAppIdRequired)));
            commands.push(Command { principal: Some(Principal::ClusterSecret.to_text()), ..require });
        }
        Ok(commands)
    }

    /// Checks that the first command fits into a log entry.
    pub(crate) fn check_size(
        &self,
        restore: Option<&RestoreOptions>,
        unix: Duration,
        level: u32,
    ) -> Result<(), String> {
        let operation = build_operation(restore, ClusterId(1), unix, level, self.drift_max_ppm);
        let bytes = codec::encode_command(&Command::new(operation.map_err(|error| error.to_string())?)).len();
        if bytes > COMMAND_BYTES_MAX {
            return Err(format!("the backup needs a log entry of {bytes} bytes, but the limit is {COMMAND_BYTES_MAX}"));
        }
        Ok(())
    }
}

/// Returns the first token and lease number of a cluster that is bootstrapped at Unix time `unix`.
pub(crate) fn initial_counter(restore: Option<&RestoreOptions>, unix: Duration) -> Result<u64, ClockBehindError> {
    let start = counter_from_clock(unix)?;
    let Some(backup) = restore.and_then(|restore| restore.backup.as_ref()) else { return Ok(start) };
    let backup_time = Duration::from_secs(backup.created_at_s);
    let Some(elapsed) = unix.checked_sub(backup_time) else {
        return Err(ClockBehindError::BeforeBackup { seconds: (backup_time - unix).as_secs().max(1) });
    };
    // The lost cluster may have kept issuing tokens after the backup. The backup's timestamp is rounded down to whole
    // seconds.
    Ok(start.max(backup.next_number.saturating_add(time_to_counter(elapsed + BACKUP_TIME_RESOLUTION))))
}

fn build_operation(
    restore: Option<&RestoreOptions>,
    cluster: ClusterId,
    unix: Duration,
    level: u32,
    drift_max_ppm: u32,
) -> Result<Operation, ClockBehindError> {
    let counter_start = initial_counter(restore, unix)?;
    let Some(restore) = restore else {
        let limits = Limits::default();
        return Ok(Operation::Bootstrap(BootstrapCluster { cluster, counter_start, limits, level }));
    };
    let backup = restore.backup.as_ref();
    let counter_start = provisional_counter(backup).unwrap_or(counter_start);
    let limits = backup.map(|backup| backup.limits.clone()).unwrap_or_default();
    let grace_period = restore.grace_period.unwrap_or_else(|| {
        let ttl_max = backup.map_or(Duration::from_millis(limits.ttl_ms_max), |backup| backup.ttl_max());
        // The longest time that a lease can last (RULES.md, M40).
        ttl_max + ttl_max * (2 * drift_max_ppm) / 1_000_000
    });
    let mut settings = backup.map(|backup| backup.settings.clone()).unwrap_or_default();
    for setting in &mut settings {
        // A backup has no history, so with its old start time every tracked job would be overdue.
        if let Setting::Tracked(pattern) = setting {
            pattern.since_unix_ms = u64::try_from(unix.as_millis()).unwrap_or_default();
        }
    }
    // An old node stops as soon as it reads that its cluster was replaced, so a rehearsal must not store that.
    let replaced = backup.filter(|_| !cluster.is_rehearsal());
    Ok(Operation::Restore(RestoreCluster {
        bootstrap: BootstrapCluster { cluster, counter_start, limits, level },
        limit_overrides: backup.map(|backup| backup.limit_overrides.clone()).unwrap_or_default(),
        grace_period_ms: u64::try_from(grace_period.as_millis()).unwrap_or(u64::MAX),
        replaced_clusters: replaced.map(|backup| backup.clusters_to_replace()).unwrap_or_default(),
        access_entries: backup.map(|backup| backup.principals.clone()).unwrap_or_default(),
        token_required: backup.is_some_and(|backup| backup.access_required),
        settings,
        pattern_states: backup.map(|backup| backup.pattern_states.clone()).unwrap_or_default(),
        redis_moves: backup.map(|backup| backup.redis_moves.clone()).unwrap_or_default(),
    }))
}

/// Returns the initial counter value of a restored cluster. [`counter_after_grace_period`] raises it later.
///
/// Returns `None` if the backup's tokens were ahead of its timestamp. That offset must be applied at bootstrap, because
/// the leader that ends the grace period may not have the backup.
fn provisional_counter(backup: Option<&Backup>) -> Option<u64> {
    let Some(backup) = backup else { return Some(time_to_counter(EARLIEST_VALID_TIME)) };
    let bound = time_to_counter(Duration::from_secs(backup.created_at_s) + BACKUP_TIME_RESOLUTION);
    (backup.next_number <= bound).then_some(bound)
}

/// Returns the minimum token and lease number that a restored cluster may issue after its grace period.
pub(crate) fn counter_after_grace_period(published: &PublishedState, clocks: &PeerClocks) -> u64 {
    let counter_time = counter_to_time(published.state.read().counter_upper_bound());
    let now = clocks.estimate_now(counter_time).unwrap_or_else(|| published.clock.unix_time());
    // Add `BACKUP_TIME_RESOLUTION`, because `provisional_counter` allows the lost cluster's tokens to be that far ahead
    // of the clock.
    time_to_counter(now + BACKUP_TIME_RESOLUTION).min(RAISED_COUNTER_MAX)
}

/// Returns the initial counter value of a cluster that has no backup to start from.
fn counter_from_clock(unix: Duration) -> Result<u64, ClockBehindError> {
    const DAY: u64 = 24 * 60 * 60;
    if unix < EARLIEST_VALID_TIME {
        return Err(ClockBehindError::BeforeBuild { days: (EARLIEST_VALID_TIME - unix).as_secs().div_ceil(DAY) });
    }
    Ok(time_to_counter(unix))
}

/// Converts a duration to a counter value. The result exceeds the number of tokens that a cluster can issue in that
/// time.
#[must_use]
pub fn time_to_counter(time: Duration) -> u64 {
    u64::try_from(time.as_nanos() * TOKENS_PER_SECOND / Duration::from_secs(1).as_nanos()).unwrap_or(u64::MAX)
}

/// The inverse of `time_to_counter`.
pub(crate) fn counter_to_time(counter: u64) -> Duration {
    let nanos = u128::from(counter) * Duration::from_secs(1).as_nanos() / TOKENS_PER_SECOND;
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successive_clusters_get_disjoint_counter_ranges() {
        let second = EARLIEST_VALID_TIME.as_secs() + 7;
        let at = |nanos| counter_from_clock(Duration::new(second, nanos)).unwrap();
        assert_eq!(at(0), second << 20, "matches the start value of earlier builds");
        // Killing and restarting a node takes longer than a millisecond.
        assert!(at(1_000_000) >= at(0) + 1_000 && at(999_999_999) > at(998_999_999));
        assert!(at(999_999_999) < (second + 1) << 20, "stays below the next second's range");
        let (converted, real) = (counter_to_time(at(999_999_999)), Duration::new(second, 999_999_999));
        assert!(converted <= real && real - converted < Duration::from_micros(1), "{converted:?}");
    }

    #[test]
    fn counters_stay_json_safe_for_200_years() {
        const YEAR: u64 = 366 * 24 * 60 * 60;
        assert!(counter_from_clock(EARLIEST_VALID_TIME + Duration::from_secs(200 * YEAR)).unwrap() < 1 << 53);
    }

    #[test]
    fn clock_before_build_date_is_rejected_with_hint() {
        for unix in [Duration::ZERO, EARLIEST_VALID_TIME - Duration::from_nanos(1)] {
            let message = counter_from_clock(unix).unwrap_err().to_string();
            assert!(message.contains("days behind the date of this build") && message.contains("`date`"), "{message}");
        }
        assert_eq!(counter_from_clock(Duration::ZERO), Err(ClockBehindError::BeforeBuild { days: 20_557 }));
    }

    /// The clock was ahead when the lost cluster was bootstrapped.
    #[test]
    fn restored_counter_exceeds_backup_by_elapsed_time() {
        let (created_at_s, next_number) =
            (EARLIEST_VALID_TIME.as_secs() + 100, (EARLIEST_VALID_TIME.as_secs() + 5_000) << 20);
        let backup = Backup { created_at_s, next_number, ..sample_backup() };
        let restore = RestoreOptions { backup: Some(backup), grace_period: None };
        let at = |second| initial_counter(Some(&restore), Duration::from_secs(second));
        assert_eq!(at(created_at_s), Ok(next_number + (1 << 20)));
        assert_eq!(at(created_at_s + 9), Ok(next_number + (10 << 20)));
        let error = at(created_at_s - 3).unwrap_err();
        assert_eq!(error, ClockBehindError::BeforeBackup { seconds: 3 });
        assert!(error.to_string().contains("3 s behind the backup's timestamp"), "{error}");
        let Ok(Operation::Restore(restored)) =
            build_operation(Some(&restore), ClusterId(5), Duration::from_secs(created_at_s), 3, 1_000)
        else {
            panic!("not a restore")
        };
        assert_eq!(restored.grace_period_ms, 86_400_000 + 172_800, "one day plus clock drift");
        let Ok(Operation::Restore(ahead)) =
            build_operation(Some(&restore), ClusterId(5), Duration::from_secs(created_at_s + 9), 4, 1_000)
        else {
            panic!("not a restore")
        };
        assert_eq!(ahead.bootstrap.counter_start, next_number + (10 << 20), "the offset is applied at bootstrap");
        assert_eq!((restored.bootstrap.limits.leases_max, restored.replaced_clusters.len()), (7, 1));
    }

    fn sample_backup() -> Backup {
        let limits = Limits { leases_max: 7, ..Limits::default() };
        Backup {
            cluster: ClusterId(4),
            created_at_s: 0,
            level: 2,
            longest_lease_ms: 0,
            next_number: 0,
            members: Default::default(),
            other_addresses: Vec::new(),
            limits,
            limit_overrides: Default::default(),
            replaced_clusters: Vec::new(),
            principals: Vec::new(),
            access_required: false,
            settings: Vec::new(),
            pattern_states: Vec::new(),
            redis_moves: Vec::new(),
        }
    }
}
