//! The accounts of clients, found by their passwords, or by tokens of the cluster.

use std::sync::Arc;

use leasehold_state_machine::{AccessEntry, Principal, TokenHash};
use subtle::{Choice, ConstantTimeEq};

use crate::auth::{Password, Standing, looks_like_ours};
use crate::calls::{CallTime, Calls};
use crate::options::{PASSWORD_BYTES_MAX, RedisOptions, USER_DEFAULT};

/// What a connection acts for.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) user: String,
    pub(super) namespace: String,
    proof: Proof,
}

/// What a client has logged in with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Proof {
    Nothing,
    /// A password of this node's configuration.
    Password(TokenHash),
    Token(TokenHash),
}

impl Account {
    /// The account of a connection that did not log in yet. It can do nothing else.
    pub(super) fn anonymous() -> Self {
        Self { user: String::new(), namespace: String::new(), proof: Proof::Nothing }
    }

    /// The account of a caller that has this token. It works in the namespace of the node's other clients if it may,
    /// and otherwise in the first of its own.
    fn of_token(entry: &AccessEntry, token: TokenHash, usual: &str) -> Self {
        let first = || entry.namespaces.first().map_or(usual, |pattern| pattern.trim_end_matches('*'));
        let namespace = if entry.covers(usual) { usual } else { first() };
        Self { user: entry.name.clone(), namespace: namespace.to_owned(), proof: Proof::Token(token) }
    }

    /// Which quotas apply to its clients.
    pub(super) fn standing(&self, calls: &Calls) -> Standing {
        match self.proof {
            Proof::Nothing => calls.standing(None),
            Proof::Password(hash) if !calls.passwords().are_listed() => Standing::Token(hash),
            Proof::Password(hash) | Proof::Token(hash) => calls.standing(Some(Principal::Token(hash))),
        }
    }

    /// Who its clients are to the cluster.
    pub(super) async fn principal(&self, calls: &Calls, time: CallTime) -> Option<Principal> {
        match self.proof {
            Proof::Nothing => None,
            Proof::Password(hash) => calls.passwords().principal(hash, time.deadline()).await,
            Proof::Token(hash) => Some(Principal::Token(hash)),
        }
    }
}

/// The account of a token that was granted to somebody. None: nobody has it.
pub(super) async fn find_token(calls: &Calls, token: &[u8], time: CallTime) -> Option<Arc<Account>> {
    let hash = TokenHash::of(token);
    let find = || {
        let state = calls.node().state();
        let entry = state.access_entries().find(|entry| !entry.configured && entry.tokens.contains(&hash))?;
        Some(Arc::new(Account::of_token(entry, hash, &calls.options().redis.namespace)))
    };
    if let Some(found) = find() {
        return Some(found);
    }
    if !looks_like_ours(token) {
        return None;
    }
    // This node may not know yet that the token was granted.
    calls.barrier(time).await.ok()?;
    find()
}

/// All accounts of a node.
pub(super) struct Accounts {
    /// The account of all clients, if there are no passwords.
    open: Option<Arc<Account>>,
    known: Vec<(Secret, Arc<Account>)>,
}

/// A password, padded so that all have one length. Comparing two of them takes the same time wherever they differ.
struct Secret {
    bytes: [u8; PASSWORD_BYTES_MAX],
    length: u64,
}

impl Secret {
    /// None: it is longer than any password.
    fn new(password: &[u8]) -> Option<Self> {
        let mut bytes = [0; PASSWORD_BYTES_MAX];
        bytes.get_mut(..password.len())?.copy_from_slice(password);
        Some(Self { bytes, length: password.len() as u64 })
    }

    fn is(&self, other: &Self) -> Choice {
        self.bytes.ct_eq(&other.bytes) & self.length.ct_eq(&other.length)
    }
}

impl Accounts {
    pub(super) fn new(options: &RedisOptions) -> Self {
        let account = |user: &str, namespace: &str, proof| {
            Arc::new(Account { user: user.into(), namespace: namespace.into(), proof })
        };
        let open = options.passwords.is_empty().then(|| account(USER_DEFAULT, &options.namespace, Proof::Nothing));
        let known = options.passwords.iter().filter_map(|one| {
            let namespace = one.namespace.as_ref().unwrap_or(&options.namespace);
            let proof = Proof::Password(Password::of_redis(one.user(), namespace, &one.password).hash);
            Some((Secret::new(one.password.as_bytes())?, account(one.user(), namespace, proof)))
        });
        Self { open, known: known.collect() }
    }

    /// The account of a connection that did not log in. None: it must.
    pub(super) fn open(&self) -> Option<Arc<Account>> {
        self.open.clone()
    }

    /// The account of a user and password. Takes the same time for every password.
    pub(super) fn find(&self, user: &[u8], password: &[u8]) -> Option<Arc<Account>> {
        if self.open.is_some() {
            // The default user of Redis takes any password if none is set.
            return self.open().filter(|account| account.user.as_bytes() == user);
        }
        let given = Secret::new(password)?;
        let mut found = None;
        for (secret, account) in &self.known {
            let user_is = Choice::from(u8::from(account.user.as_bytes() == user));
            if bool::from(secret.is(&given) & user_is) {
                found = Some(Arc::clone(account));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{LogTime, Role};

    use super::*;
    use crate::options::RedisPassword;

    #[test]
    fn a_token_leads_to_the_usual_namespace_or_to_its_own() {
        let namespace = |patterns: &[&str]| {
            let namespaces = patterns.iter().map(|&pattern| pattern.to_owned()).collect();
            let (tokens, configured, since) = (Vec::new(), false, LogTime(0));
            let entry = AccessEntry { name: "a".into(), role: Role::Use, namespaces, tokens, configured, since };
            Account::of_token(&entry, TokenHash([0; 32]), "default").namespace
        };
        assert_eq!(namespace(&["*"]), "default");
        assert_eq!(namespace(&["billing", "def*"]), "default");
        assert_eq!(namespace(&["billing*", "orders"]), "billing");
    }

    fn accounts(passwords: &[(&str, Option<&str>, Option<&str>)]) -> Accounts {
        let password = |(password, user, namespace): &(&str, Option<&str>, Option<&str>)| RedisPassword {
            password: (*password).into(),
            user: user.map(Into::into),
            namespace: namespace.map(Into::into),
        };
        let passwords = passwords.iter().map(password).collect();
        Accounts::new(&RedisOptions { namespace: "all".into(), passwords, ..RedisOptions::default() })
    }

    fn namespace(accounts: &Accounts, user: &str, password: &str) -> Option<String> {
        accounts.find(user.as_bytes(), password.as_bytes()).map(|account| account.namespace.clone())
    }

    #[test]
    fn a_password_leads_to_its_users_namespace() {
        let accounts = accounts(&[("one", None, None), ("two", None, Some("b")), ("two", Some("ann"), Some("c"))]);
        assert_eq!(accounts.open(), None);
        assert_eq!(namespace(&accounts, "default", "one").as_deref(), Some("all"));
        assert_eq!(namespace(&accounts, "default", "two").as_deref(), Some("b"));
        assert_eq!(namespace(&accounts, "ann", "two").as_deref(), Some("c"));
        for (user, password) in
            [("ann", "one"), ("default", "on"), ("default", "one\0"), ("default", ""), ("bob", "two")]
        {
            assert_eq!(namespace(&accounts, user, password), None, "{user} {password:?}");
        }
        assert_eq!(namespace(&accounts, "default", &"x".repeat(PASSWORD_BYTES_MAX + 1)), None);
    }

    #[test]
    fn without_passwords_everybody_is_the_default_user() {
        let accounts = accounts(&[]);
        assert_eq!(accounts.open().unwrap().namespace, "all");
        assert_eq!(namespace(&accounts, "default", "whatever").as_deref(), Some("all"));
        assert_eq!(namespace(&accounts, "ann", "whatever"), None);
    }
}
