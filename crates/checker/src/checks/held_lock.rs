//! A lock that was held throughout a run still has its token at the end.
//!
//! Holding it is not in the client's power alone: if the holder is cut off from a working cluster for longer than its
//! TTL, the lease rightly expires. So a read counts only if it completed while the lease was still guaranteed, and
//! before the holder began to release it. A renewal that succeeds after an outage proves that the lease outlasted the
//! outage, so the latest guarantee covers all earlier times.

use super::describe_holders;
use super::facts::Facts;
use super::report::{Invariant::HeldLock, Report};
use crate::clock::Moment;
use crate::history::Response;

/// Checks that the reads that began after `since` show the exclusive grant of `token`, which was received before then.
pub fn check(facts: &Facts<'_>, token: u64, since: Moment, report: &mut Report) {
    let Some(history) = facts.tokens.get(&token) else { return };
    let (Some(acquire), Some((expiry, _))) = (history.first_acquire(), facts.guarantee_of_grant(history)) else {
        return;
    };
    let held_until = facts.calls_ending_grant(history).map(|call| call.invoked_at).fold(expiry, Moment::min);
    for read in facts.records.iter().filter(|call| call.lock == acquire.lock && call.invoked_at >= since) {
        let (Response::Read { holders, .. }, Some(completed_at)) = (&read.response, read.completed_at) else {
            continue;
        };
        if completed_at >= held_until {
            report.record_skipped(HeldLock, 1);
            continue;
        }
        let tokens: Vec<u64> = holders.iter().map(|holder| holder.token).collect();
        report.check(HeldLock, tokens == [token], || {
            let (lock, sent) = (&read.lock, read.invoked_at);
            let message = format!(
                "{lock}: the read sent at {sent} found the lock {}, but token {token} was valid until {expiry}",
                describe_holders(&tokens)
            );
            (message, [facts.outline_of_grant(token), vec![read]].concat())
        });
    }
}
