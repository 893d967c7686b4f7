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

#[cfg(test)]
mod tests {
    use super::super::fixture::{Fixture, granted_outcome};
    use super::C2;

    #[test]
    fn increasing_tokens_pass() {
        let fixture = Fixture::default().with_grant("a", 1, 0, 1).with_grant("b", 2, 0, 1).log_bootstrap();
        let fixture = fixture.log_acquire(1, "a", 1, None, granted_outcome("a", 1)).log_acquire(
            2,
            "b",
            2,
            None,
            granted_outcome("b", 2),
        );
        fixture.finish_node_log(1).assert_holds(C2);
    }

    /// The waiter is granted the lock and renews the lease, and then a duplicate of its request returns the same grant.
    #[test]
    fn repeated_response_after_renewal_may_carry_older_token() {
        let fixture = Fixture::default().log_bootstrap().log_acquire(2, "b", 2, None, granted_outcome("b", 8));
        let fixture = fixture.log_acquire(2, "c", 3, None, granted_outcome("c", 9)).log_renew(3, 7);
        fixture.log_acquire(3, "a", 1, Some(10), granted_outcome("a", 7)).finish_node_log(1).assert_holds(C2);
    }

    #[test]
    fn decreasing_token_in_log_is_detected() {
        let fixture = Fixture::default().log_bootstrap().log_acquire(1, "a", 1, None, granted_outcome("a", 8));
        let fixture = fixture.log_acquire(2, "b", 2, None, granted_outcome("b", 7)).finish_node_log(1);
        fixture.assert_violated(C2, &["token 7", "index 3", "token 8", "index 2"]);
    }
}
