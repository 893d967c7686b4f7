//! Who sends the commands of a random log, and what it changes about that.

use leasehold_reference::Model;
use leasehold_state_machine::{
    AccessEntry, ChangeAccess, Command, Denied, LeaseId, LogTime, Operation, Principal, Role, StateMachine, TokenHash,
};
use proptest::prelude::*;
use proptest::sample::Index;

use crate::run::{Verdict, same};
use crate::steps::{By, NAMESPACES, Step};

const NAMES: [&str; 4] = ["p", "q", "r", "s"];
/// How many tokens there are in all.
const TOKENS: u8 = 6;
const PATTERNS: [&[&str]; 7] = [&["*"], &["*"], &["app"], &["a*"], &["other"], &["x", "o*", "app"], &["ap"]];
const WRONG_PATTERNS: [&[&str]; 4] = [&[], &[""], &["a*b"], &["\n"]];

fn token(number: u8) -> TokenHash {
    TokenHash::of(&[number])
}

/// A command whose sender does not matter.
pub fn by_nobody(step: impl Strategy<Value = Step>) -> impl Strategy<Value = (By, Step)> {
    step.prop_map(|step| (By::Nobody, step))
}

/// Commands of several callers, and changes of what they may do.
pub fn by_callers(step: impl Strategy<Value = Step>) -> impl Strategy<Value = (By, Step)> {
    let by = prop_oneof![
        8 => Just(By::Usual),
        6 => any::<Index>().prop_map(By::Known),
        2 => Just(By::Nobody),
        1 => Just(By::Secret),
        1 => (0..=TOKENS).prop_map(By::Token),
    ];
    let by_operator = prop_oneof![20 => Just(By::Secret), 1 => Just(By::Nobody)];
    prop_oneof![12 => (by, step), 2 => (by_operator, change().prop_map(Step::ChangeAccess))]
}

fn change() -> impl Strategy<Value = ChangeAccess> {
    let name = || prop_oneof![40 => (0..NAMES.len()).prop_map(|at| NAMES[at].to_owned()), 1 => Just(String::new())];
    let number = || (0..TOKENS).prop_map(token);
    let patterns = || {
        let owned = |patterns: &[&str]| patterns.iter().map(|one| (*one).to_owned()).collect::<Vec<_>>();
        prop_oneof![
            12 => (0..PATTERNS.len()).prop_map(move |at| owned(PATTERNS[at])),
            1 => (0..WRONG_PATTERNS.len()).prop_map(move |at| owned(WRONG_PATTERNS[at])),
        ]
    };
    let role = prop_oneof![1 => Just(Role::Read), 6 => Just(Role::Use), 2 => Just(Role::Admin)];
    prop_oneof![
        10 => (name(), number(), role, patterns())
            .prop_map(|(name, token, role, namespaces)| ChangeAccess::Grant { name, token, role, namespaces }),
        3 => (name(), number(), patterns())
            .prop_map(|(name, token, namespaces)| ChangeAccess::Configured { name, token, namespaces }),
        2 => (name(), number()).prop_map(|(name, token)| ChangeAccess::Rotate { name, token }),
        1 => name().prop_map(|name| ChangeAccess::DropOld { name }),
        4 => name().prop_map(|name| ChangeAccess::Revoke { name }),
        2 => any::<bool>().prop_map(|on| ChangeAccess::Require { on }),
    ]
}

/// What was saved of a lost cluster.
pub fn saved() -> Vec<AccessEntry> {
    let entry = |name: &str, tokens: &[u8], configured| AccessEntry {
        name: name.to_owned(),
        role: Role::Use,
        namespaces: vec!["*".to_owned()],
        tokens: tokens.iter().copied().map(token).collect(),
        configured,
        since: LogTime(99),
    };
    // The last two have a name and a token of others.
    vec![entry("p", &[0, 1], false), entry("q", &[], true), entry("p", &[2], false), entry("r", &[1], false)]
}

/// The principal of a command. `client` is that of its request, and mostly calls under one name.
pub fn principal(by: &By, operation: &Operation, model: &Model) -> Option<String> {
    let client = match operation {
        // Nodes send it on their own.
        Operation::AbandonAcquire(_) => return None,
        Operation::Acquire(acquire) => acquire.request.client,
        Operation::CancelAcquire(cancel) => cancel.request.client,
        _ => 0,
    };
    let known = |index: usize| {
        let tokens: Vec<TokenHash> = model.callers().flat_map(|caller| &caller.tokens).copied().collect();
        (!tokens.is_empty()).then(|| Principal::Token(tokens[index % tokens.len()]))
    };
    let principal = match by {
        By::Nobody => None,
        By::Secret => Some(Principal::Secret),
        By::Token(TOKENS) => return Some("nonsense".to_owned()),
        By::Token(number) => Some(Principal::Token(token(*number))),
        By::Known(index) => known(index.index(usize::MAX)),
        By::Usual => known(client as usize),
    };
    principal.map(|principal| principal.to_text())
}

/// Whether both say the same of every caller.
pub fn compare(machine: &StateMachine, model: &Model, leases: &[LeaseId]) -> Verdict {
    same("whether tokens are required", &machine.access_required(), &model.access_required())?;
    same("callers", &machine.access_entries().collect::<Vec<_>>(), &model.callers().collect())?;
    if !model.access_required() && model.callers().next().is_none() {
        return Ok(());
    }
    let tokens = (0..TOKENS).map(|number| Some(Principal::Token(token(number))));
    for caller in tokens.chain([None, Some(Principal::Secret)]) {
        let caller = caller.as_ref();
        for role in Role::ALL {
            for namespace in NAMESPACES.into_iter().chain(["*"]) {
                let (found, expected) =
                    (machine.check_access(caller, role, namespace), model.permits(caller, role, namespace));
                same("role", &found, &expected)?;
            }
        }
        for lease in leases {
            let (found, expected) = (machine.may_see_lease(caller, *lease), model.shows_lease(caller, *lease));
            same("whether a caller may see a lease", &found, &expected)?;
        }
    }
    Ok(())
}

pub fn label(denied: &Denied) -> String {
    match denied {
        Denied::Role { needed, .. } => format!("Denied Role {needed}"),
        other => format!("Denied {other:?}"),
    }
}

/// A wait that ended although nobody gave it up: its caller may not have the lock any more.
pub fn ends_no_wait(command: &Command) -> bool {
    match &command.operation {
        Operation::Acquire(acquire) => acquire.attempt == 1,
        Operation::CancelAcquire(_) | Operation::AbandonAcquire(_) | Operation::Hold(_) | Operation::EndHold(_) => {
            false
        }
        _ => true,
    }
}
