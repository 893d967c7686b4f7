//! Helpers for commands with principals, built on [`crate::log`].
#![allow(unreachable_pub, dead_code)]

use crate::log::*;
use leasehold_state_machine::*;

pub const CLUSTER_SECRET: Option<Principal> = Some(Principal::ClusterSecret);

pub fn token_hash(token_text: &str) -> TokenHash {
    TokenHash::from_token(token_text.as_bytes())
}

pub fn token_principal(token_text: &str) -> Option<Principal> {
    Some(Principal::Token(token_hash(token_text)))
}

pub fn apply_as(log: &mut TestLog, at: u64, sender: &Option<Principal>, operation: Operation) -> Outcome {
    let command = Command { principal: sender.map(|sender| sender.to_text()), ..new_command(operation, None) };
    log.apply_batch(at, log.leader, vec![command]).remove(0)
}

pub fn change_access(log: &mut TestLog, change: ChangeAccess) {
    let now = log.now();
    assert_eq!(apply_as(log, now, &CLUSTER_SECRET, Operation::ChangeAccess(change)), Outcome::AccessChanged);
}

pub fn access_grant(name: &str, role: Role, pattern: &str) -> ChangeAccess {
    ChangeAccess::Grant { name: name.into(), token: token_hash(name), role, namespaces: vec![pattern.into()] }
}

/// `ann` and `ben` have the use role in the namespace, `eve` has the read role, and `ada` is its admin.
pub fn log_with_principals() -> TestLog {
    add_principals(TestLog::bootstrapped())
}

pub fn add_principals(mut log: TestLog) -> TestLog {
    for (name, role) in [("ann", Role::Use), ("ben", Role::Use), ("eve", Role::Read), ("ada", Role::Admin)] {
        change_access(&mut log, access_grant(name, role, "a*"));
    }
    log
}

pub fn set_token_required(log: &mut TestLog, enabled: bool) {
    change_access(log, ChangeAccess::RequireToken { enabled });
}

pub fn revoke(log: &mut TestLog, name: &str) {
    change_access(log, ChangeAccess::Revoke { name: name.into() });
}

pub fn expect_granted_as(
    log: &mut TestLog,
    sender: &Option<Principal>,
    operation: Operation,
) -> leasehold_state_machine::GrantOutcome {
    let now = log.now();
    match apply_as(log, now, sender, operation) {
        Outcome::Granted(granted) => granted,
        other => panic!("not granted: {other:?}"),
    }
}
