//! The two invariants that make it safe to repeat a `Lock`. Below format level 10, the second holds only for pauses of
//! less than a minute.

use leasehold_state_machine::LossReason;

use super::call::{Method, Reply, Round};
use super::logged_hold::LoggedHold;

pub(super) const RETURNED_GRANTS_SURVIVE_CLEANUP: &str = "C16 (returned grants survive cleanup)";
pub(super) const UNLOCK_IS_FINAL: &str = "C16 (Unlock is final)";

/// Checks that no cleanup ends or shortens a grant that any node has returned.
///
/// Cleanup may shorten a grant after one call has broken off, if the command of a later call restores it before that
/// call returns it. So the deadline counts from the first response on, but the reason for the end always does.
pub(super) fn check_returned_grant(round: &Round, hold: &LoggedHold) -> Option<&'static str> {
    let (token, returned) = round.first_grant()?;
    let span = hold.span_of(Some(token))?;
    match span.end {
        Some((_, LossReason::Cancelled)) => Some("a grant that Lock returned was cancelled"),
        Some((index, LossReason::Released)) if !round.may_be_unlocked_by(index) => {
            Some("a grant that Lock returned was released without an Unlock")
        }
        _ => (span.grant?.shortened_index? >= returned.index).then_some("a grant that Lock returned was shortened"),
    }
}

/// Checks that no copy of a `Lock` acquires after its `Unlock` was acknowledged. A queued copy counts too, because the
/// next release would grant it.
pub(super) fn check_after_unlock(round: &Round, hold: &LoggedHold) -> Option<&'static str> {
    let unlocked = round.first_unlock()?;
    let mut later_locks = round.calls_of(Method::Lock).filter(|call| call.sent_at > unlocked.at);
    if later_locks.any(|call| matches!(call.reply(), Some(Reply::Ok(_)))) {
        return Some("a Lock that was sent after its Unlock succeeded");
    }
    let has_ended = hold.spans.iter().all(|span| span.end_reason_by(unlocked.index).is_some());
    (!has_ended).then_some("a request was queued or granted after its Unlock")
}
