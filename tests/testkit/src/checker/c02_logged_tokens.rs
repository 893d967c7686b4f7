//! C2 in the log: tokens are issued in log order.

use super::facts::Facts;
use super::report::{Invariant::C2, Report};

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let Some(log) = &facts.log else { return };
    // Compare only newly issued grants. The response to a duplicate request repeats an older token, so its entry does
    // not show when the grant was made.
    let mut grants: Vec<_> = log.newly_issued_grants().collect();
    grants.sort_by_key(|grant| (grant.token, grant.command.log_position()));
    grants.dedup_by_key(|grant| grant.token);
    for pair in grants.windows(2) {
        let [a, b] = pair else { continue };
        report.check(C2, a.command.entry.now <= b.command.entry.now, || {
            format!(
                "token {} was granted at index {}, the greater token {} before it at index {}",
                a.token, a.command.entry.index, b.token, b.command.entry.index
            )
        });
    }
}
