use super::named::NamedGrant;
use super::state::StateMachine;
use crate::validate;
use crate::{FencingToken, LEVEL_RELEASES, LossReason, Outcome, Refusal, Release, Released};

impl StateMachine {
    /// Ends grants by their tokens, and hands the locks over in the same entry. A grant that has ended before is no
    /// error, and the answer says why it ended if that is remembered. A token that belongs to another lock, or was
    /// never given out, refuses the whole command.
    pub(super) fn release(&mut self, release: &Release) -> Result<Outcome, Refusal> {
        validate::release(release)?;
        // The usual case, which needs no list.
        if let [held] = release.locks.as_slice() {
            let named = self.named_grant(&release.namespace, &held.name, held.token)?;
            return Ok(Outcome::Released(vec![self.release_one(held.token, named)]));
        }
        let mut named = Vec::with_capacity(release.locks.len());
        for held in &release.locks {
            named.push(self.named_grant(&release.namespace, &held.name, held.token)?);
        }
        let spare = release.all_or_nothing && named.iter().any(|named| *named != NamedGrant::Held);
        let mut released = Vec::with_capacity(named.len());
        for (held, named) in release.locks.iter().zip(named) {
            released.push(match named {
                NamedGrant::Held if spare => Released { released: false, reason: None, still_held: true },
                named => self.release_one(held.token, named),
            });
        }
        Ok(Outcome::Released(released))
    }

    fn release_one(&mut self, token: FencingToken, named: NamedGrant) -> Released {
        match named {
            NamedGrant::Gone(reason) => Released { released: false, reason, still_held: false },
            NamedGrant::Held => {
                self.end_grant(token, LossReason::Released, "");
                if self.level() >= LEVEL_RELEASES {
                    self.tables.put_released_token(token);
                }
                Released { released: true, reason: None, still_held: false }
            }
        }
    }
}
