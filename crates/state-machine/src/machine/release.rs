use super::grant_lookup::GrantStatus;
use super::state::StateMachine;
use crate::containers::slab::SlotId;
use crate::validate;
use crate::{
    FencingToken, LEVEL_RELEASED_TOKENS, LEVEL_REPORTED_SUCCESS, LossReason, Outcome, Rejection, Release,
    ReleaseOutcome,
};

/// The exit status of a job that has lost its lock, as with `leasehold lock`.
const EXIT_STATUS_LOST: i32 = 76;

impl StateMachine {
    /// Ends grants by token; the locks are granted to waiters in the same entry. A grant that has already ended is not
    /// an error, and the outcome includes the reason if it is still recorded. The whole command is rejected if a token
    /// belongs to another lock or was never issued.
    pub(super) fn release(&mut self, release: &Release) -> Result<Outcome, Rejection> {
        validate::check_release(release)?;
        // Fast path: a single lock needs no intermediate list.
        if let [held] = release.locks.as_slice() {
            let status = self.resolve_grant(&release.namespace, &held.name, held.token)?;
            return Ok(Outcome::Released(vec![self.release_grant(held.token, status)]));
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
                status => self.release_grant(held.token, status),
            });
        }
        Ok(Outcome::Released(released))
    }

    pub(super) fn release_grant(&mut self, token: FencingToken, status: GrantStatus) -> ReleaseOutcome {
        match status {
            GrantStatus::Ended(reason) => ReleaseOutcome { released: false, reason, still_held: false },
            GrantStatus::Held => {
                // The grant is gone if this command has already released another grant of its hold.
                if let Some(slot) = self.tables.grants().find(&token) {
                    let exit_status =
                        if self.is_loss_of_hold(slot) { Some(EXIT_STATUS_LOST) } else { self.exit_status };
                    self.with_exit_status(exit_status, |this| this.end_grant_at(slot, LossReason::Released, ""));
                }
                if self.level() >= LEVEL_RELEASED_TOKENS {
                    self.tables.record_released_token(token);
                }
                ReleaseOutcome { released: true, reason: None, still_held: false }
            }
        }
    }

    /// The client of a hold releases it by its id, so a release by token is a loss for that client (M136).
    fn is_loss_of_hold(&self, slot: SlotId) -> bool {
        let grant = self.tables.grants().value_at(slot);
        self.level() >= LEVEL_REPORTED_SUCCESS && self.tables.lease_of(grant).value.renewal_state.is_hold()
    }
}
