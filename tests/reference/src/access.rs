//! Callers: who they are, what they may do, and what belongs to them.
//!
//! Each command needs some rights. All of them are looked up before it does anything, in a list of callers that is
//! searched from one end to the other.

use leasehold_state_machine::{
    ACCESS_BYTES_MAX, ACCESS_NAME_BYTES_MAX, ACCESS_PATTERNS_MAX, AccessEntry, ChangeAccess, Command, Denied,
    FencingToken, LEVEL_ACCESS, LeaseId, LeaseRequest, LogTime, LossReason, NAMESPACE_BYTES_MAX, Operation, Outcome,
    Principal, RELEASES_MAX, Refusal, RequestId, Role, TokenHash,
};

use crate::check::is_bad_text;
use crate::rows::RequestState;
use crate::{Model, invalid, limit_reached};

/// Who sent a command, or took something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Who {
    Nobody,
    Secret,
    /// A caller by its number.
    Known(u64),
}

#[derive(Debug, Clone)]
struct Caller {
    number: u64,
    entry: AccessEntry,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Access {
    required: bool,
    callers: Vec<Caller>,
    /// How many callers there were so far.
    ever: u64,
}

/// A right that a command needs.
enum Need {
    Role(Role, String),
    /// To do with a lease what only its holder may.
    Lease(LeaseId),
    /// To renew a lease, or to give it back.
    Keep(LeaseId),
    /// To give up a request.
    GiveUp(RequestId),
}

impl Access {
    fn number(&self, number: u64) -> Option<&AccessEntry> {
        self.callers.iter().find(|caller| caller.number == number).map(|caller| &caller.entry)
    }

    fn with_token(&self, token: TokenHash) -> Option<&Caller> {
        self.callers.iter().find(|caller| caller.entry.tokens.contains(&token))
    }

    fn named(&mut self, name: &str) -> Option<&mut AccessEntry> {
        self.callers.iter_mut().map(|caller| &mut caller.entry).find(|entry| entry.name == name)
    }

    fn enter(&mut self, entry: AccessEntry) {
        self.ever += 1;
        self.callers.push(Caller { number: self.ever, entry });
    }

    /// Takes over what was saved of a lost cluster.
    pub(crate) fn take_over(&mut self, saved: &[AccessEntry], required: bool, now: u64) {
        self.required = required;
        for entry in saved {
            let mut tokens = entry.tokens.clone();
            tokens.dedup();
            let right = tokens == entry.tokens && tokens.len() <= 2 && (entry.configured || !tokens.is_empty());
            let known = tokens.iter().any(|token| self.with_token(*token).is_some());
            if right && !known && self.named(&entry.name).is_none() {
                self.enter(AccessEntry { since: LogTime(now), ..entry.clone() });
            }
        }
    }
}

fn includes(patterns: &[String], namespace: &str) -> bool {
    let includes = |pattern: &String| {
        let (last, rest) = (pattern.chars().last(), &pattern[..pattern.len().saturating_sub(1)]);
        if last == Some('*') { namespace.get(..rest.len()) == Some(rest) } else { pattern == namespace }
    };
    patterns.iter().any(includes)
}

impl Model {
    /// Whether nobody may do anything without a token.
    #[must_use]
    pub fn access_required(&self) -> bool {
        self.access.required
    }

    /// All callers, the oldest first.
    pub fn callers(&self) -> impl Iterator<Item = &AccessEntry> {
        self.access.callers.iter().map(|caller| &caller.entry)
    }

    /// Whether a caller has a role in a namespace now.
    pub fn permits(&self, caller: Option<&Principal>, needed: Role, namespace: &str) -> Result<(), Denied> {
        self.check_role(self.recognise(caller)?, needed, namespace)
    }

    /// Whether the id of a lease or session is no secret to a caller.
    #[must_use]
    pub fn shows_lease(&self, caller: Option<&Principal>, lease: LeaseId) -> bool {
        let (Some(found), true) = (self.tables.leases.get(&lease), self.access.required) else { return true };
        let Ok(who) = self.recognise(caller) else { return false };
        let takes_its_own = who != Who::Nobody && who == found.taken_by;
        takes_its_own || self.check_role(who, Role::Admin, &found.namespace).is_ok()
    }

    fn recognise(&self, caller: Option<&Principal>) -> Result<Who, Denied> {
        match caller {
            Some(_) | None if self.level < LEVEL_ACCESS => Ok(Who::Nobody),
            None => Ok(Who::Nobody),
            Some(Principal::Secret) => Ok(Who::Secret),
            Some(Principal::Token(token)) => match self.access.with_token(*token) {
                Some(caller) => Ok(Who::Known(caller.number)),
                None => Err(Denied::Unknown),
            },
        }
    }

    /// Finds out who sent a command, and whether it may do that.
    pub(crate) fn admit_caller(&mut self, command: &Command) -> Result<(), Denied> {
        let caller = command.principal.as_deref().map(Principal::from_text);
        if self.level >= LEVEL_ACCESS && caller == Some(None) {
            return Err(Denied::Unknown);
        }
        self.who = self.recognise(caller.flatten().as_ref())?;
        self.needs_of(&command.operation).into_iter().try_for_each(|need| self.check(&need))
    }

    fn needs_of(&self, operation: &Operation) -> Vec<Need> {
        let role = |role, namespace: &str| Need::Role(role, namespace.to_owned());
        let lease_of = |token: FencingToken| self.tables.grants.get(&token.0).map(|grant| grant.lease);
        let of_limits = |namespace: &Option<String>| vec![role(Role::Admin, namespace.as_deref().unwrap_or("*"))];
        match operation {
            Operation::Acquire(acquire) => {
                let lease = match acquire.lease {
                    LeaseRequest::Own { .. } | LeaseRequest::Hold { .. } => None,
                    LeaseRequest::Session { session } => Some(session),
                    LeaseRequest::Convert { token } => lease_of(token),
                };
                std::iter::once(role(Role::Use, &acquire.namespace)).chain(lease.map(Need::Lease)).collect()
            }
            Operation::OpenSession(open) => vec![role(Role::Use, &open.namespace)],
            Operation::SetValue(set) => {
                std::iter::once(role(Role::Use, &set.namespace)).chain(lease_of(set.token).map(Need::Lease)).collect()
            }
            Operation::Release(release) => {
                let leases = release.locks.iter().take(RELEASES_MAX).filter_map(|held| lease_of(held.token));
                // Who has no name may still give back what it took before everybody needed one.
                let named = (self.who != Who::Nobody).then(|| role(Role::Use, &release.namespace));
                named.into_iter().chain(leases.map(Need::Keep)).collect()
            }
            Operation::CloseLease(close) => vec![Need::Keep(close.lease)],
            Operation::CancelAcquire(cancel) => vec![Need::GiveUp(cancel.request)],
            Operation::Hold(hold) => vec![role(Role::Use, &hold.acquire.namespace)],
            Operation::EndHold(end) => vec![Need::GiveUp(end.request)],
            Operation::ForceRelease(force) => vec![role(Role::Admin, &force.namespace)],
            Operation::SetLimits(set) => of_limits(&set.namespace),
            Operation::ChangeLimits(change) => of_limits(&change.namespace),
            Operation::Found(_)
            | Operation::Refound(_)
            | Operation::Open
            | Operation::Tick
            | Operation::SetLevel(_)
            | Operation::RaiseCounters(_)
            | Operation::ShortenQuiet(_)
            | Operation::AbandonAcquire(_)
            | Operation::Renew(_)
            | Operation::RenewSeen(_)
            | Operation::ChangeAccess(_) => Vec::new(),
        }
    }

    fn check(&self, need: &Need) -> Result<(), Denied> {
        match need {
            Need::Role(needed, namespace) => self.check_role(self.who, *needed, namespace),
            Need::Lease(lease) | Need::Keep(lease) => {
                let Some(found) = self.tables.leases.get(lease) else { return Ok(()) };
                self.check_belonging(found.taken_by, &found.namespace, matches!(need, Need::Keep(_)))
            }
            Need::GiveUp(request) => self.check_cancel(*request),
        }
    }

    fn check_role(&self, who: Who, needed: Role, namespace: &str) -> Result<(), Denied> {
        let number = match who {
            Who::Secret => return Ok(()),
            Who::Nobody => return if self.access.required { Err(Denied::Unnamed) } else { Ok(()) },
            Who::Known(number) => number,
        };
        let entry = self.access.number(number).expect("it was found by its token");
        let has_role =
            entry.role == Role::Admin || needed != Role::Admin && entry.role == Role::Use || needed == Role::Read;
        if has_role && includes(&entry.namespaces, namespace) {
            return Ok(());
        }
        Err(Denied::Role { needed, namespace: namespace.to_owned(), name: entry.name.clone() })
    }

    /// Whether the caller may touch what this one took.
    fn check_belonging(&self, taken_by: Who, namespace: &str, keeps: bool) -> Result<(), Denied> {
        if self.who == taken_by && (keeps || self.who != Who::Nobody) {
            return Ok(());
        }
        let foreign = taken_by != Who::Nobody && matches!(self.who, Who::Known(_));
        let checked = self.check_role(self.who, if foreign { Role::Admin } else { Role::Use }, namespace);
        if foreign { checked.map_err(|_| Denied::NotOwner) } else { checked }
    }

    /// Nodes give up requests without a name.
    fn check_cancel(&self, request: RequestId) -> Result<(), Denied> {
        let Who::Known(number) = self.who else { return Ok(()) };
        let state = self.tables.records.get(&request).map(|record| &record.state);
        if let Some(RequestState::Waiting(waiter)) = state {
            let waiter = &self.tables.waiters[waiter];
            return self.check_belonging(waiter.taken_by, &waiter.claim.namespace, true);
        }
        if let Some(token) = self.tokens_of(request).first() {
            return self.check(&Need::Keep(self.tables.grants[token].lease));
        }
        let first = self.access.number(number).expect("it was found by its token").namespaces[0].clone();
        self.check_role(self.who, Role::Use, &first)
    }

    /// Whether the caller may renew this lease.
    pub(crate) fn may_renew(&self, lease: LeaseId) -> bool {
        self.check(&Need::Keep(lease)).is_ok()
    }

    /// Whose the things are that the command takes. Without callers nobody asks.
    pub(crate) fn taker(&self) -> Who {
        let asked = self.access.required || !self.access.callers.is_empty();
        if self.who == Who::Secret && !asked { Who::Nobody } else { self.who }
    }

    /// The caller, as far as it decides whether a request is the same as another.
    pub(crate) fn sender(&self) -> Option<u64> {
        if let Who::Known(number) = self.who { Some(number) } else { None }
    }

    /// The name that grants record.
    pub(crate) fn sender_name(&self) -> String {
        let named = self.sender().filter(|_| self.level >= leasehold_state_machine::LEVEL_PRINCIPALS);
        named.and_then(|number| self.access.number(number)).map(|entry| entry.name.clone()).unwrap_or_default()
    }

    /// Whether a waiter may have what it waits for: its caller was not revoked, and has a name if it needs one.
    pub(crate) fn is_still_welcome(&self, waiter: u64) -> bool {
        match self.tables.waiters[&waiter].taken_by {
            Who::Nobody => !self.access.required,
            Who::Secret => true,
            Who::Known(number) => self.access.number(number).is_some_and(|entry| !entry.tokens.is_empty()),
        }
    }

    pub(crate) fn change_access(&mut self, change: &ChangeAccess) -> Outcome {
        if self.who != Who::Secret {
            return Outcome::Refused(Refusal::Denied(Denied::SecretNeeded));
        }
        let refused = match change {
            ChangeAccess::Grant { name, token, role, namespaces } => self.grant_access(name, *token, *role, namespaces),
            ChangeAccess::Configured { name, token, namespaces } => self.note_password(name, *token, namespaces),
            ChangeAccess::Rotate { name, token } => self.rotate(name, *token),
            ChangeAccess::DropOld { name } => match self.access.named(name) {
                Some(entry) if !entry.tokens.is_empty() => {
                    entry.tokens.truncate(1);
                    None
                }
                _ => Some(invalid("name")),
            },
            ChangeAccess::Revoke { name } => self.revoke(name),
            ChangeAccess::Require { on } => {
                self.access.required = *on;
                None
            }
        };
        refused.unwrap_or(Outcome::AccessChanged)
    }

    /// The caller loses its tokens, and its place in all queues.
    fn revoke(&mut self, name: &str) -> Option<Outcome> {
        let Some(known) = self.access.callers.iter().position(|caller| caller.entry.name == name) else {
            return Some(invalid("name"));
        };
        let revoked = Who::Known(self.access.callers[known].number);
        if self.access.callers[known].entry.configured {
            self.access.callers[known].entry.tokens.clear();
        } else {
            self.access.callers.remove(known);
        }
        let of_caller = self.tables.waiters.iter().filter(|(_, waiter)| waiter.taken_by == revoked);
        let waits: Vec<u64> = of_caller.map(|(number, _)| *number).collect();
        for number in waits {
            if self.side_effects_left > 0 {
                self.count_side_effects(1);
                self.end_wait(number, LossReason::Cancelled, false);
            }
        }
        None
    }

    fn grant_access(&mut self, name: &str, token: TokenHash, role: Role, namespaces: &[String]) -> Option<Outcome> {
        if let Some(refused) = bad_entry(name, namespaces) {
            return Some(refused);
        }
        if let Some(known) = self.access.named(name) {
            let repeated = known.tokens.contains(&token) && known.role == role && known.namespaces == namespaces;
            return (!repeated).then(|| invalid("name"));
        }
        self.enter(AccessEntry {
            name: name.to_owned(),
            role,
            namespaces: namespaces.to_vec(),
            tokens: vec![token],
            configured: false,
            since: LogTime(self.now),
        })
    }

    fn enter(&mut self, entry: AccessEntry) -> Option<Outcome> {
        if self.access.with_token(entry.tokens[0]).is_some() {
            return Some(invalid("token"));
        }
        let max = self.bounds.access_entries_max;
        if self.access.callers.len() >= max {
            return Some(limit_reached("access_entries_max", max as u64));
        }
        let refused = self.no_room_for(entry.name.len(), &entry.namespaces);
        if refused.is_none() {
            self.access.enter(entry);
        }
        refused
    }

    /// All names and patterns together are bounded.
    fn no_room_for(&self, name: usize, namespaces: &[String]) -> Option<Outcome> {
        let names = self.callers().map(|entry| entry.name.len()).sum::<usize>() + name;
        let patterns = self.callers().flat_map(|entry| &entry.namespaces).chain(namespaces).map(String::len);
        let full = names + patterns.sum::<usize>() > ACCESS_BYTES_MAX;
        full.then(|| limit_reached("access_bytes_max", ACCESS_BYTES_MAX as u64))
    }

    /// A password that is known only gains namespaces. One that was revoked stays so.
    fn note_password(&mut self, name: &str, token: TokenHash, namespaces: &[String]) -> Option<Outcome> {
        let holder = self.access.with_token(token).map(|caller| caller.entry.name.clone());
        let known = if self.access.named(name).is_some() { Some(name.to_owned()) } else { holder };
        let Some(known) = known else {
            return bad_entry(name, namespaces).or_else(|| {
                self.enter(AccessEntry {
                    name: name.to_owned(),
                    role: Role::Use,
                    namespaces: namespaces.to_vec(),
                    tokens: vec![token],
                    configured: true,
                    since: LogTime(self.now),
                })
            });
        };
        let entry = self.access.named(&known).expect("it is known");
        let missing: Vec<&String> =
            namespaces.iter().filter(|namespace| !entry.namespaces.contains(namespace)).collect();
        if missing.is_empty() || !entry.tokens.contains(&token) || !entry.configured {
            return None;
        }
        if let Some(refused) = bad_entry(name, namespaces) {
            return Some(refused);
        }
        if entry.namespaces.len() + missing.len() > ACCESS_PATTERNS_MAX {
            return Some(limit_reached("access_patterns_max", ACCESS_PATTERNS_MAX as u64));
        }
        let missing: Vec<String> = missing.into_iter().cloned().collect();
        let refused = self.no_room_for(0, &missing);
        if refused.is_none() {
            self.access.named(&known).expect("it is known").namespaces.extend(missing);
        }
        refused
    }

    fn rotate(&mut self, name: &str, token: TokenHash) -> Option<Outcome> {
        let taken = self.access.with_token(token).is_some();
        match self.access.named(name) {
            Some(entry) if entry.tokens.first() == Some(&token) => None,
            Some(entry) if entry.tokens.is_empty() => Some(invalid("name")),
            Some(_) if taken => Some(invalid("token")),
            Some(entry) if entry.tokens.len() == 1 => {
                entry.tokens.insert(0, token);
                None
            }
            _ => Some(invalid("name")),
        }
    }
}

fn bad_entry(name: &str, namespaces: &[String]) -> Option<Outcome> {
    if is_bad_text(name, ACCESS_NAME_BYTES_MAX) {
        return Some(invalid("name"));
    }
    if namespaces.is_empty() || namespaces.len() > ACCESS_PATTERNS_MAX {
        return Some(invalid("namespaces"));
    }
    let is_bad = |pattern: &String| {
        let stars = pattern.matches('*').count();
        let name = pattern.trim_end_matches('*');
        pattern != "*" && (stars > 1 || stars == 1 && !pattern.ends_with('*') || is_bad_text(name, NAMESPACE_BYTES_MAX))
    };
    namespaces.iter().position(is_bad).map(|at| invalid(format!("namespaces[{at}]")))
}
