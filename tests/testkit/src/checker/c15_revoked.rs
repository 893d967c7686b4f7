//! C15: a revoked caller is gone from one entry on. After the entry that ends a token, no command with it has an
//! effect. After the entry that revokes a caller, nothing is granted to it that it waited for. Reads are not in the log:
//! the simulation itself sees whether a node still serves them.

use std::collections::BTreeMap;

use leasehold_state_machine::{ChangeAccess, Operation, Outcome, Principal, RequestId, TokenHash};

use super::facts::{Facts, LogFacts};
use super::report::{Invariant::C15, Report};

/// Who has which tokens at one position of the log, and what has ended before.
#[derive(Default)]
struct Callers {
    tokens: BTreeMap<String, Vec<TokenHash>>,
    /// Log index of the entry that ended a token.
    ended: BTreeMap<TokenHash, u64>,
    /// Who asked for what had to wait.
    waits: BTreeMap<RequestId, String>,
    /// Log index of the entry that revoked whoever asked for it.
    lost: BTreeMap<RequestId, u64>,
}

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let Some(log) = &facts.log else { return };
    let mut callers = Callers::default();
    for entry in log.log.committed() {
        for (command, outcome) in entry.commands.iter().zip(&entry.outcomes) {
            let token = match command.principal.as_deref().and_then(Principal::from_text) {
                Some(Principal::Token(token)) => Some(token),
                _ => None,
            };
            if let Some(ended) = token.and_then(|token| callers.ended.get(&token)) {
                report.hold(C15, matches!(outcome, Outcome::Refused(_)), || {
                    let (operation, index) = (&command.operation, entry.index);
                    format!(
                        "at index {index}, {operation:?} came to {outcome:?}, by a token that ended at index {ended}"
                    )
                });
            }
            match (&command.operation, outcome) {
                (Operation::ChangeAccess(change), Outcome::AccessChanged) => callers.change(change, entry.index),
                (Operation::Acquire(acquire), Outcome::Queued(_)) => callers.note_wait(acquire.request, token),
                _ => {}
            }
        }
    }
    check_waits(facts, log, report, &callers.lost);
}

impl Callers {
    fn change(&mut self, change: &ChangeAccess, index: u64) {
        let ended = match change {
            ChangeAccess::Grant { name, token, .. } => {
                self.ended.remove(token);
                self.tokens.entry(name.clone()).or_insert_with(|| vec![*token]);
                Vec::new()
            }
            // Nodes repeat it when they start, also after it was revoked.
            ChangeAccess::Configured { name, token, .. } => {
                if !self.ended.contains_key(token) {
                    self.tokens.entry(name.clone()).or_insert_with(|| vec![*token]);
                }
                Vec::new()
            }
            ChangeAccess::Rotate { name, token } => {
                self.ended.remove(token);
                let tokens = self.tokens.entry(name.clone()).or_default();
                if tokens.first() != Some(token) {
                    tokens.insert(0, *token);
                }
                Vec::new()
            }
            ChangeAccess::DropOld { name } => {
                let tokens = self.tokens.entry(name.clone()).or_default();
                tokens.split_off(tokens.len().min(1))
            }
            ChangeAccess::Revoke { name } => {
                let lost = self.waits.iter().filter(|(_, caller)| *caller == name);
                self.lost.extend(lost.map(|(request, _)| (*request, index)));
                self.waits.retain(|_, caller| caller != name);
                self.tokens.remove(name).unwrap_or_default()
            }
            ChangeAccess::Require { .. } => Vec::new(),
        };
        self.ended.extend(ended.into_iter().map(|token| (token, index)));
    }

    fn note_wait(&mut self, request: RequestId, token: Option<TokenHash>) {
        let has = |tokens: &Vec<TokenHash>| token.is_some_and(|token| tokens.contains(&token));
        if let Some((name, _)) = self.tokens.iter().find(|(_, tokens)| has(tokens)) {
            self.waits.insert(request, name.clone());
        }
    }
}

/// Tokens ascend in the log. So a grant lies behind all those with smaller tokens.
fn check_waits(facts: &Facts<'_>, log: &LogFacts<'_>, report: &mut Report, lost: &BTreeMap<RequestId, u64>) {
    let dated: BTreeMap<u64, u64> = log.fresh_grants().map(|grant| (grant.token, grant.applied.entry.index)).collect();
    let told = facts.seen.iter().flat_map(|(token, seen)| {
        let request = |record: &&crate::history::Record| record.granted()?.0.request;
        seen.acquires.iter().filter_map(request).map(|request| (request, *token)).collect::<Vec<_>>()
    });
    let answered = log.outright_grants().map(|grant| (grant.request, grant.token));
    for (request, token) in told.chain(answered) {
        let Some(revoked) = lost.get(&request) else { continue };
        let before = dated.range(..=token).next_back();
        report.hold(C15, before.is_none_or(|(_, index)| index <= revoked), || {
            let (other, index) = before.unwrap_or((&0, &0));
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
        ChangeAccess, Denied, LeaseId, Operation, Outcome, Principal, Refusal, Renew, RenewLease, Role, TokenHash,
    };

    use super::super::fixture::{Fixture, acquire, grants, queued, request};
    use super::C15;

    const TOKEN: TokenHash = TokenHash([7; 32]);
    const CALLER: Principal = Principal::Token(TOKEN);

    fn changed(fixture: Fixture, now: u64, change: ChangeAccess) -> Fixture {
        fixture.entry_by(Some(Principal::Secret), now, Operation::ChangeAccess(change), Outcome::AccessChanged)
    }

    /// Request 2 is of a caller that waits for `a`, and that is revoked at index 5.
    fn revoked() -> Fixture {
        let (name, namespaces) = ("worker".to_owned(), vec!["*".to_owned()]);
        let grant = ChangeAccess::Grant { name: name.clone(), token: TOKEN, role: Role::Use, namespaces };
        let log = changed(Fixture::default().founded(), 5, grant).acquire(10, "a", 1, None, grants("a", 1));
        let log = log.entry_by(Some(CALLER), 20, acquire("a", 2, 1, Some(5_000)), queued(0, 5_020));
        changed(log, 30, ChangeAccess::Revoke { name })
    }

    fn renewal() -> Operation {
        let leases = vec![RenewLease { lease: LeaseId(1), ttl_ms: None, exact: None }];
        Operation::Renew(Renew { leases, all_or_nothing: false })
    }

    #[test]
    fn a_revoked_caller_that_is_refused_passes() {
        let refused = Outcome::Refused(Refusal::Denied(Denied::Unknown));
        let log = revoked().entry_by(Some(CALLER), 40, renewal(), refused).release(50, "a", 1, true);
        log.acquire(60, "a", 3, None, grants("a", 2)).node(1).assert_holds_in_a_true_log(C15);
    }

    #[test]
    fn an_effect_after_the_revocation_is_caught() {
        let log = revoked().entry_by(Some(CALLER), 40, acquire("b", 3, 1, None), grants("b", 2)).node(1);
        log.assert_broken(C15, &["C15", "index 6", "Granted", "ended at index 5"]);
    }

    #[test]
    fn a_grant_to_a_caller_that_was_revoked_while_it_waited_is_caught() {
        let log = || revoked().acquire(40, "b", 3, None, grants("b", 2)).release(50, "a", 1, true).node(1);
        let told = log().waited("a", 2, 15, 60).with_token(3);
        told.assert_broken(C15, &[&request(2).to_string(), "token 3", "revoked at index 5", "token 2", "index 6"]);
        log().waited("a", 2, 15, 25).with_token(1).assert_holds(C15);
    }

    #[test]
    fn a_token_that_is_given_again_works_again() {
        let (name, namespaces) = ("another".to_owned(), vec!["*".to_owned()]);
        let log = changed(revoked(), 40, ChangeAccess::Grant { name, token: TOKEN, role: Role::Use, namespaces });
        let log = log.entry_by(Some(CALLER), 50, acquire("b", 3, 1, None), grants("b", 2)).node(1);
        assert_eq!(log.breaches(C15), [""; 0]);
    }
}
