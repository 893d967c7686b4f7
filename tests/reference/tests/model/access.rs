//! Generates the senders and access changes in random logs.

use leasehold_reference::Model;
use leasehold_state_machine::{
    AccessEntry, ChangeAccess, Command, DenialReason, LeaseId, LogTime, Operation, Principal, Role, StateMachine,
    TokenHash,
};
use proptest::prelude::*;
use proptest::sample::Index;

use crate::run::{CheckResult, ensure_equal};
use crate::steps::{NAMESPACES, Sender, Step};
use crate::tracking::tracking_step;

const PRINCIPAL_NAMES: [&str; 4] = ["p", "q", "r", "s"];
/// Number of distinct access tokens.
const TOKEN_COUNT: u8 = 6;
const NAMESPACE_PATTERNS: [&[&str]; 7] = [&["*"], &["*"], &["app"], &["a*"], &["other"], &["x", "o*", "app"], &["ap"]];
const INVALID_PATTERNS: [&[&str]; 4] = [&[], &[""], &["a*b"], &["\n"]];

fn token_hash(number: u8) -> TokenHash {
    TokenHash::from_token(&[number])
}

pub fn anonymous_steps(step: impl Strategy<Value = Step>) -> impl Strategy<Value = (Sender, Step)> {
    step.prop_map(|step| (Sender::Anonymous, step))
}

/// Generates commands from various principals, mixed with access changes.
pub fn authenticated_steps(step: impl Strategy<Value = Step>) -> impl Strategy<Value = (Sender, Step)> {
    let sender = prop_oneof![
        8 => Just(Sender::ClientPrincipal),
        6 => any::<Index>().prop_map(Sender::ExistingPrincipal),
        2 => Just(Sender::Anonymous),
        1 => Just(Sender::ClusterSecret),
        1 => (0..=TOKEN_COUNT).prop_map(Sender::Token),
    ];
    let admin_sender = prop_oneof![20 => Just(Sender::ClusterSecret), 1 => Just(Sender::Anonymous)];
    let tracking = (any::<Index>().prop_map(Sender::ExistingPrincipal), tracking_step());
    let delta = prop_oneof![4 => Just(0i64), 3 => -2..=1i64];
    let conditional =
        (access_change(), delta).prop_map(|(change, delta)| Step::ConditionalChangeAccess { change, delta });
    let change = prop_oneof![2 => access_change().prop_map(Step::ChangeAccess), 1 => conditional];
    prop_oneof![24 => (sender, step), 2 => tracking, 5 => (admin_sender, change)]
}

fn access_change() -> impl Strategy<Value = ChangeAccess> {
    let name = || prop_oneof![40 => (0..PRINCIPAL_NAMES.len()).prop_map(|at| PRINCIPAL_NAMES[at].to_owned()), 1 => Just(String::new())];
    let token_strategy = || (0..TOKEN_COUNT).prop_map(token_hash);
    let patterns = || {
        let owned = |patterns: &[&str]| patterns.iter().map(|one| (*one).to_owned()).collect::<Vec<_>>();
        prop_oneof![
            12 => (0..NAMESPACE_PATTERNS.len()).prop_map(move |at| owned(NAMESPACE_PATTERNS[at])),
            1 => (0..INVALID_PATTERNS.len()).prop_map(move |at| owned(INVALID_PATTERNS[at])),
        ]
    };
    let role = prop_oneof![1 => Just(Role::Read), 6 => Just(Role::Use), 3 => Just(Role::Admin)];
    prop_oneof![
        10 => (name(), token_strategy(), role, patterns())
            .prop_map(|(name, token, role, namespaces)| ChangeAccess::Grant { name, token, role, namespaces }),
        3 => (name(), token_strategy(), patterns())
            .prop_map(|(name, token, namespaces)| ChangeAccess::RegisterPassword { name, token, namespaces }),
        2 => (name(), token_strategy()).prop_map(|(name, token)| ChangeAccess::Rotate { name, token }),
        1 => name().prop_map(|name| ChangeAccess::FinishRotation { name }),
        4 => name().prop_map(|name| ChangeAccess::Revoke { name }),
        2 => any::<bool>().prop_map(|enabled| ChangeAccess::RequireToken { enabled }),
    ]
}

/// Returns the principals in the backup of a lost cluster.
pub fn backup_entries() -> Vec<AccessEntry> {
    let entry = |name: &str, tokens: &[u8], configured| AccessEntry {
        name: name.to_owned(),
        role: Role::Use,
        namespaces: vec!["*".to_owned()],
        tokens: tokens.iter().copied().map(token_hash).collect(),
        configured,
        created_at: LogTime(99),
    };
    // The last two reuse the name and a token, respectively, of an earlier entry.
    vec![entry("p", &[0, 1], false), entry("q", &[], true), entry("p", &[2], false), entry("r", &[1], false)]
}

/// Returns the principal for a command. A given client usually uses the same one.
pub fn resolve_principal(sender: &Sender, operation: &Operation, model: &Model) -> Option<String> {
    let client = match operation {
        // Nodes send this command without a principal.
        Operation::AbandonAcquire(_) => return None,
        Operation::Acquire(acquire) => acquire.request.client,
        Operation::CancelAcquire(cancel) => cancel.request.client,
        _ => 0,
    };
    let existing_principal = |index: usize| {
        let tokens: Vec<TokenHash> = model.principals().flat_map(|entry| &entry.tokens).copied().collect();
        (!tokens.is_empty()).then(|| Principal::Token(tokens[index % tokens.len()]))
    };
    let principal = match sender {
        Sender::Anonymous => None,
        Sender::ClusterSecret => Some(Principal::ClusterSecret),
        Sender::Token(TOKEN_COUNT) => return Some("nonsense".to_owned()),
        Sender::Token(number) => Some(Principal::Token(token_hash(*number))),
        Sender::ExistingPrincipal(index) => existing_principal(index.index(usize::MAX)),
        Sender::ClientPrincipal => existing_principal(client as usize),
    };
    principal.map(|principal| principal.to_text())
}

/// Checks that the state machine and the model agree on every principal's access.
pub fn compare_access(machine: &StateMachine, model: &Model, leases: &[LeaseId]) -> CheckResult {
    ensure_equal("whether tokens are required", &machine.is_token_required(), &model.is_token_required())?;
    ensure_equal("access version", &machine.access_version(), &model.access_version())?;
    ensure_equal("callers", &machine.access_entries().collect::<Vec<_>>(), &model.principals().collect())?;
    if !model.is_token_required() && model.principals().next().is_none() {
        return Ok(());
    }
    let tokens = (0..TOKEN_COUNT).map(|number| Some(Principal::Token(token_hash(number))));
    for principal in tokens.chain([None, Some(Principal::ClusterSecret)]) {
        let principal = principal.as_ref();
        for role in Role::ALL {
            for namespace in NAMESPACES.into_iter().chain(["*"]) {
                let (actual, expected) = (
                    machine.check_access(principal, role, namespace),
                    model.check_permission(principal, role, namespace),
                );
                ensure_equal("role", &actual, &expected)?;
            }
        }
        for lease in leases {
            let (actual, expected) =
                (machine.may_read_lease(principal, *lease), model.may_view_lease(principal, *lease));
            ensure_equal("whether a caller may see a lease", &actual, &expected)?;
        }
    }
    Ok(())
}

pub fn denial_label(denied: &DenialReason) -> String {
    match denied {
        DenialReason::MissingRole { needed, .. } => format!("Denied MissingRole {needed}"),
        other => format!("Denied {other:?}"),
    }
}

/// Returns whether the command cannot itself cancel a wait. If a wait is canceled in an entry of such commands, the
/// waiter must have lost its authorization.
pub fn never_cancels_wait(command: &Command) -> bool {
    match &command.operation {
        Operation::Acquire(acquire) => acquire.attempt == 1,
        Operation::CancelAcquire(_) | Operation::AbandonAcquire(_) | Operation::Hold(_) | Operation::EndHold(_) => {
            false
        }
        Operation::CancelWaits(_) => false,
        _ => true,
    }
}
