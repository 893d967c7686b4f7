use super::grant_lookup::GrantStatus;
use super::state::StateMachine;
use crate::validate;
use crate::{FencingToken, LEVEL_RELEASED_TOKENS, LossReason, Outcome, Rejection, Release, ReleaseOutcome};

impl StateMachine {
    /// Ends grants by their tokens, and hands the locks over in the same entry. A grant that has ended before is no
    /// error, and the answer says why it ended if that is remembered. A token that belongs to another lock, or was
    /// never given out, refuses the whole command.
    pub(super) fn release(&mut self, release: &Release) -> Result<Outcome, Rejection> {
        validate::release(release)?;
        // The usual case, which needs no list.
        if let [held] = release.locks.as_slice() {
            let status = self.resolve_grant(&release.namespace, &held.name, held.token)?;
            return Ok(Outcome::Released(vec![self.release_one(held.token, status)]));
        }
        let mut status = Vec::with_capacity(release.locks.len());
        for held in &release.locks {
            status.push(self.resolve_grant(&release.namespace, &held.name, held.token)?);
        }
        let skip_all = release.all_or_nothing && status.iter().any(|status| *status != GrantStatus::Held);
        let mut released = Vec::with_capacity(status.len());
        for (held, status) in release.locks.iter().zip(status) {
            released.push(match status {
                GrantStatus::Held if skip_all => ReleaseOutcome { released: false, reason: None, still_held: true },
                status => self.release_one(held.token, status),
            });
        }
        Ok(Outcome::Released(released))
    }

    fn release_one(&mut self, token: FencingToken, status: GrantStatus) -> ReleaseOutcome {
        match status {
            GrantStatus::Ended(reason) => ReleaseOutcome { released: false, reason, still_held: false },
            GrantStatus::Held => {
                self.end_grant(token, LossReason::Released, "");
                if self.level() >= LEVEL_RELEASED_TOKENS {
                    self.tables.record_released_token(token);
                }
                ReleaseOutcome { released: true, reason: None, still_held: false }
            }
        }
    }
}
