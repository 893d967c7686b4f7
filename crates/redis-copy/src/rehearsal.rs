//! Does the work of a copy while the application still runs, to find its problems and to predict the pause.

use std::time::Duration;

use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::{format_duration_ms, to_millis};

use super::copier::Copier;
use super::plan::{Plan, Problem};
use super::snapshot::Snapshot;
use super::{Side, write};

/// The number of probe locks whose writes are timed.
const SAMPLE_LOCKS_MAX: usize = 2_048;
/// The part of the pause in which the proxy and the clients find the open side, with the settings of docs/migrate.md.
const SWITCH_TIME: Duration = Duration::from_millis(750);
/// Many clients give up on a call after this long.
const PAUSE_MAX: Duration = Duration::from_secs(3);
const LONG_PAUSE_OVERRIDE: &str = "(--allow-long-pause skips this check)";
/// The scale of the cluster's time-based tokens (M58).
const TOKENS_PER_SECOND: u64 = 1 << 20;

pub(super) struct Rehearsal {
    pub(super) plan: Plan,
    pub(super) target: Snapshot,
    pub(super) duration: Duration,
}

impl Copier<'_> {
    /// `setup` is the time that connecting took. The steps that close and open a side take about as many round trips.
    pub(super) async fn rehearse(
        &mut self,
        setup: Duration,
        is_outdated: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Rehearsal, Failure> {
        let (clock, from) = (self.clock.clone(), self.to.other());
        let target = self.read(self.to).await?;
        let target_read_at = clock.now();
        let source = self.read(from).await?;
        let source_read_at = clock.now();
        if self.to == Side::Cluster {
            self.token = self.token.max(raisable_token());
        }
        let mut plan = self.plan(&source, &target, is_outdated);
        let duration = setup + 2 * source_read_at.since(target_read_at) + self.predict_writes(&plan).await?;
        if !self.args.allow_long_pause && plan.problems.is_empty() {
            plan.problems = self.check_pause(duration + SWITCH_TIME, &source).await?;
        }
        Ok(Rehearsal { plan, target, duration })
    }

    /// Times the writes of a sample of probe locks. This also finds missing permissions.
    async fn predict_writes(&mut self, plan: &Plan) -> Result<Duration, Failure> {
        let hold_counts = plan.puts.iter().map(|(_, lock)| lock.hold_count).chain([None]);
        let sample: Vec<_> = hold_counts.take(SAMPLE_LOCKS_MAX).map(write::probe_lock).collect();
        let (clock, mut target) = (self.clock.clone(), self.target());
        let start = clock.now();
        write::put(&mut target, &sample).await?;
        let elapsed = clock.now().since(start);
        write::remove(&mut target, &sample).await?;
        Ok(elapsed.mul_f64((plan.puts.len() + plan.removals.len()) as f64 / sample.len() as f64))
    }

    /// A holder that does not renew knows when its lock ends, so only a lock that outlives its TTL is at risk.
    async fn check_pause(&mut self, pause: Duration, source: &Snapshot) -> Result<Vec<Problem>, Failure> {
        let length = format_duration_ms(to_millis(pause));
        if pause > PAUSE_MAX {
            let reason =
                format!("would last about {length}: run the command closer to both sides {LONG_PAUSE_OVERRIDE}");
            return Ok(vec![Problem::new(b"the pause", reason)]);
        }
        let short_lived: Vec<_> =
            source.locks.iter().filter(|(_, lock)| lock.remaining_ms < to_millis(pause)).collect();
        let Some(wait_ms) = short_lived.iter().map(|(_, lock)| lock.remaining_ms).max() else { return Ok(Vec::new()) };
        tokio::time::sleep(Duration::from_millis(wait_ms) + SWITCH_TIME).await;
        let later = self.read(self.to.other()).await?;
        let is_renewed =
            |key, lock| later.locks.get(key).is_some_and(|it| it.is_same_hold(lock) && it.token == lock.token);
        let reason = format!(
            "seems to be renewed, and would expire during a pause of about {length}: raise its TTL, or stop its holder \
             {LONG_PAUSE_OVERRIDE}"
        );
        let at_risk = short_lived.into_iter().filter(|(key, lock)| is_renewed(*key, lock));
        Ok(at_risk.map(|(key, _)| Problem::new(key, &reason)).collect())
    }
}

/// Returns the value to which the real copy could raise the cluster's tokens.
#[expect(clippy::disallowed_methods, reason = "only a prediction, in a command that no simulation runs")]
fn raisable_token() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(0, |now| now.as_secs().saturating_add(1).saturating_mul(TOKENS_PER_SECOND))
}
