//! C15: revocation takes effect at a single log entry. After the entry that invalidates an access token, no command
//! with that token has any effect. After the entry that revokes a principal, none of its queued requests is granted.
//! Reads are not logged, so the simulation checks separately whether a node still serves them.

use std::collections::BTreeMap;

use leasehold_state_machine::{ChangeAccess, Operation, Outcome, Principal, RequestId, TokenHash};

use super::facts::{Facts, LogFacts};
use super::report::{Invariant::C15, Report};

/// The access tokens of each principal at one log position, and the revocations up to that position.
#[derive(Default)]
struct AccessState {
    tokens: BTreeMap<String, Vec<TokenHash>>,
    /// Log index at which each access token was invalidated.
    revoked_tokens: BTreeMap<TokenHash, u64>,
    /// The principal of each queued request.
    principal_by_request: BTreeMap<RequestId, String>,
    /// Log index at which each queued request's principal was revoked.
    revoked_waits: BTreeMap<RequestId, u64>,
}

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let Some(log) = &facts.log else { return };
    let mut access = AccessState::default();
    for entry in log.log.committed_entries() {
        for (command, outcome) in entry.commands.iter().zip(&entry.outcomes) {
            let token = match command.principal.as_deref().and_then(Principal::from_text) {
                Some(Principal::Token(token)) => Some(token),
                _ => None,
            };
            if let Some(revoked_at) = token.and_then(|token| access.revoked_tokens.get(&token)) {
                report.check(C15, matches!(outcome, Outcome::Rejected(_)), || {
                    let (operation, index) = (&command.operation, entry.index);
                    format!(
                        "at index {index}, {operation:?} came to {outcome:?}, by a token that ended at index {revoked_at}"
                    )
                });
            }
            match (&command.operation, outcome) {
                (
                    Operation::ChangeAccess(change) | Operation::ConditionalChangeAccess { change, .. },
                    Outcome::AccessChanged,
                ) => access.apply_change(change, entry.index),
                (Operation::Acquire(acquire), Outcome::Queued(_)) => access.record_wait(acquire.request, token),
                _ => {}
            }
        }
    }
    check_revoked_waits(facts, log, report, &access.revoked_waits);
}

impl AccessState {
    fn apply_change(&mut self, change: &ChangeAccess, index: u64) {
        match change {
            ChangeAccess::Grant { name, token, .. } => {
                self.revoked_tokens.remove(token);
                self.tokens.entry(name.clone()).or_insert_with(|| vec![*token]);
            }
            // Nodes resubmit this change on startup, even after the token was revoked.
            ChangeAccess::RegisterPassword { name, token, .. } => {
                if !self.revoked_tokens.contains_key(token) {
                    self.tokens.entry(name.clone()).or_insert_with(|| vec![*token]);
                }
            }
            ChangeAccess::Rotate { name, token } => {
                self.revoked_tokens.remove(token);
                let tokens = self.tokens.entry(name.clone()).or_default();
                if !tokens.contains(token) {
                    tokens.insert(0, *token);
                }
            }
            ChangeAccess::FinishRotation { name } => {
                let tokens = self.tokens.entry(name.clone()).or_default();
                let old = tokens.split_off(tokens.len().min(1));
                self.revoked_tokens.extend(old.into_iter().map(|token| (token, index)));
            }
            ChangeAccess::Revoke { name } => {
                let waits = self.principal_by_request.iter().filter(|(_, principal)| *principal == name);
                self.revoked_waits.extend(waits.map(|(request, _)| (*request, index)));
                self.principal_by_request.retain(|_, principal| principal != name);
                self.revoked_tokens.extend(self.tokens.remove(name).into_iter().flatten().map(|token| (token, index)));
            }
            ChangeAccess::RequireToken { .. } => {}
        }
    }

    fn record_wait(&mut self, request: RequestId, token: Option<TokenHash>) {
        let has_token = |tokens: &Vec<TokenHash>| token.is_some_and(|token| tokens.contains(&token));
        if let Some((name, _)) = self.tokens.iter().find(|(_, tokens)| has_token(tokens)) {
            self.principal_by_request.insert(request, name.clone());
        }
    }
}

/// Checks that no queued request was granted after its principal was revoked. Fencing tokens increase along the log, so
/// a grant comes after all grants with lower tokens.
fn check_revoked_waits(
    facts: &Facts<'_>,
    log: &LogFacts<'_>,
    report: &mut Report,
    revoked_waits: &BTreeMap<RequestId, u64>,
) {
    let grant_indexes: BTreeMap<u64, u64> =
        log.newly_issued_grants().map(|grant| (grant.token, grant.command.entry.index)).collect();
    let observed = facts.observed_grants().map(|(request, token, _)| (request, token));
    let logged = log.logged_grants().map(|grant| (grant.request, grant.token));
    for (request, token) in observed.chain(logged) {
        let Some(revoked) = revoked_waits.get(&request) else { continue };
        let before = grant_indexes.range(..=token).next_back();
        report.check_no_counterexample(C15, before.filter(|(_, index)| *index > revoked), |(other, index)| {
            format!(
                "request {request} has token {token}: its caller was revoked at index {revoked}, and token {other} was \
                 granted at index {index}"
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{
        ChangeAccess, DenialReason, LeaseId, Operation, Outcome, Principal, Rejection, Renew, RenewLease, Role,
        TokenHash,
    };

    use super::super::fixture::{Fixture, acquire_op, granted_outcome, queued_outcome, request_id};
    use super::C15;

    const TOKEN: TokenHash = TokenHash([7; 32]);
    const PRINCIPAL: Principal = Principal::Token(TOKEN);

    fn with_access_change(fixture: Fixture, now: u64, change: ChangeAccess) -> Fixture {
        fixture.log_entry_as(
            Some(Principal::ClusterSecret),
            now,
            Operation::ChangeAccess(change),
            Outcome::AccessChanged,
        )
    }

    /// Request 2 waits for `a`, and its principal is revoked at index 5.
    fn revoked_waiter_fixture() -> Fixture {
        let (name, namespaces) = ("worker".to_owned(), vec!["*".to_owned()]);
        let grant = ChangeAccess::Grant { name: name.clone(), token: TOKEN, role: Role::Use, namespaces };
        let log = with_access_change(Fixture::default().log_bootstrap(), 5, grant).log_acquire(
            10,
            "a",
            1,
            None,
            granted_outcome("a", 1),
        );
        let log = log.log_entry_as(Some(PRINCIPAL), 20, acquire_op("a", 2, 1, Some(5_000)), queued_outcome(0, 5_020));
        with_access_change(log, 30, ChangeAccess::Revoke { name })
    }

    fn renew_op() -> Operation {
        let leases = vec![RenewLease { lease: LeaseId(1), ttl_ms: None, exact_for_token: None }];
        Operation::Renew(Renew { leases, all_or_nothing: false })
    }

    #[test]
    fn rejected_command_of_revoked_principal_passes() {
        let rejected = Outcome::Rejected(Rejection::Denied(DenialReason::UnknownToken));
        let log = revoked_waiter_fixture()
            .log_entry_as(Some(PRINCIPAL), 40, renew_op(), rejected)
            .log_release(50, "a", 1, true);
        log.log_acquire(60, "a", 3, None, granted_outcome("a", 2)).finish_node_log(1).assert_holds_with_valid_log(C15);
    }

    #[test]
    fn command_accepted_after_revocation_is_detected() {
        let log = revoked_waiter_fixture()
            .log_entry_as(Some(PRINCIPAL), 40, acquire_op("b", 3, 1, None), granted_outcome("b", 2))
            .finish_node_log(1);
        log.assert_violated(C15, &["C15", "index 6", "Granted", "ended at index 5"]);
    }

    #[test]
    fn grant_to_revoked_waiter_is_detected() {
        let log = || {
            revoked_waiter_fixture()
                .log_acquire(40, "b", 3, None, granted_outcome("b", 2))
                .log_release(50, "a", 1, true)
                .finish_node_log(1)
        };
        let granted = log().with_grant_after_wait("a", 2, 15, 60).replace_last_token(3);
        granted
            .assert_violated(C15, &[&request_id(2).to_string(), "token 3", "revoked at index 5", "token 2", "index 6"]);
        log().with_grant_after_wait("a", 2, 15, 25).replace_last_token(1).assert_holds(C15);
    }

    #[test]
    fn reissued_access_token_is_valid_again() {
        let (name, namespaces) = ("another".to_owned(), vec!["*".to_owned()]);
        let log = with_access_change(
            revoked_waiter_fixture(),
            40,
            ChangeAccess::Grant { name, token: TOKEN, role: Role::Use, namespaces },
        );
        let log = log
            .log_entry_as(Some(PRINCIPAL), 50, acquire_op("b", 3, 1, None), granted_outcome("b", 2))
            .finish_node_log(1);
        assert_eq!(log.violations(C15), [""; 0]);
    }
}
