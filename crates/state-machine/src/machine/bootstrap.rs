//! Bootstraps a cluster, possibly as the replacement for a lost one.
//!
//! Clients of the lost cluster may still be using their locks and cannot be notified, so the new cluster grants nothing
//! during a grace period. The leader ends the grace period with a command, because only the leader can determine
//! whether all nodes have joined.

use super::state::StateMachine;
use crate::{BootstrapCluster, LEVEL_MIN, LogTime, Outcome, Rejection, ReplacedCluster, RestoreCluster, Setting};

impl StateMachine {
    /// Bootstraps the cluster. Only the first command takes effect; later ones return the same outcome.
    pub(super) fn bootstrap(&mut self, command: &BootstrapCluster) -> Outcome {
        let header = self.tables.header_mut();
        if header.cluster.is_none() {
            header.cluster = Some(command.cluster);
            header.level = command.level.max(LEVEL_MIN);
            // Token 0 is never issued.
            header.next_token = command.counter_start.max(1);
            header.next_lease = command.counter_start.max(1);
            header.limits = command.limits.clone();
        }
        Outcome::Bootstrapped
    }

    /// Bootstraps the cluster from the backup of a lost one. Has no effect if the cluster is already bootstrapped.
    pub(super) fn restore_cluster(&mut self, command: &RestoreCluster) -> Outcome {
        if self.cluster().is_none() {
            self.bootstrap(&command.bootstrap);
            let tables = &mut self.tables;
            tables.header_mut().level = tables.header().level.max(command.required_level());
            for (namespace, overrides) in &command.limit_overrides {
                tables.set_limit_overrides(namespace, overrides.clone());
            }
            tables.import_access_entries(&command.access_entries, command.token_required);
            tables.set_restore_record(tables.now().plus_ms(command.grace_period_ms), command.replaced_clusters.clone());
            for setting in &command.settings {
                // As with principals, an invalid item must not prevent the restore.
                let _skipped = match setting {
                    Setting::Semaphore { namespace, name, limit } => self.set_stored_limit(namespace, name, limit),
                    _ => self.add_setting(setting, false),
                };
            }
            self.restore_pattern_states(&command.pattern_states);
            self.restore_redis_moves(&command.redis_moves);
        }
        Outcome::Bootstrapped
    }

    /// Ends the grace period if it has elapsed, so that locks can be granted. Idempotent.
    pub(super) fn end_grace_period(&mut self) -> Result<Outcome, Rejection> {
        match self.grace_period_left_ms() {
            None => {}
            Some(0) => self.tables.set_grace_period_end(None),
            Some(left_ms) => return Err(Rejection::GracePeriod { left_ms }),
        }
        Ok(Outcome::Done)
    }

    /// Moves the end of the grace period earlier. The period cannot be extended, because it may already have ended by
    /// the time the command is applied.
    pub(super) fn shorten_grace_period(&mut self, until: LogTime) -> Outcome {
        if self.grace_period_end().is_some_and(|end| until < end) {
            self.tables.set_grace_period_end(Some(until));
        }
        Outcome::Done
    }

    pub(super) fn grace_period_end(&self) -> Option<LogTime> {
        self.tables.restore_record().as_ref()?.grace_period_end
    }

    /// Returns the remaining grace period in ms of log time. Returns 0 if it has elapsed but `EndGracePeriod` has not
    /// been applied yet, and `None` if there is no grace period.
    #[must_use]
    pub fn grace_period_left_ms(&self) -> Option<u64> {
        let (now, until) = (self.now(), self.grace_period_end()?);
        Some(if now > until { 0 } else { now.ms_until(until).saturating_add(1) })
    }

    /// Fails during the grace period, when no lock or session may be granted.
    pub(super) fn check_not_in_grace_period(&self) -> Result<(), Rejection> {
        self.grace_period_left_ms().map_or(Ok(()), |left_ms| Err(Rejection::GracePeriod { left_ms }))
    }

    /// Returns the lost clusters that this cluster replaced.
    #[must_use]
    pub fn replaced_clusters(&self) -> &[ReplacedCluster] {
        self.tables.restore_record().as_ref().map_or(&[], |record| &record.replaced_clusters)
    }
}
