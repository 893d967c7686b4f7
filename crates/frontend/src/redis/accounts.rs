//! The accounts of clients, found by their passwords, or by tokens of the cluster.

use std::sync::Arc;

use leasehold_state_machine::{AccessEntry, Principal, TokenHash};
use subtle::{Choice, ConstantTimeEq};

use crate::auth::{PasswordPrincipal, QuotaClass, has_token_prefix};
use crate::calls::{CallHandler, CallTiming};
use crate::options::{DEFAULT_USER, PASSWORD_BYTES_MAX, RedisOptions};

/// What a connection acts for.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) user: String,
    pub(super) namespace: String,
    credential: Credential,
}

/// What a client has logged in with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Credential {
    None,
    /// A password of this node's configuration.
    Password(TokenHash),
    Token(TokenHash),
}

impl Account {
    /// The account of a connection that did not log in yet. It can do nothing else.
    pub(super) fn anonymous() -> Self {
        Self { user: String::new(), namespace: String::new(), credential: Credential::None }
    }

    /// The account of a caller that has this token. It works in the namespace of the node's other clients if it may,
    /// and otherwise in the first of its own.
    fn from_token(entry: &AccessEntry, token: TokenHash, default_namespace: &str) -> Self {
        let first = || entry.namespaces.first().map_or(default_namespace, |pattern| pattern.trim_end_matches('*'));
        let namespace = if entry.covers(default_namespace) { default_namespace } else { first() };
        Self { user: entry.name.clone(), namespace: namespace.to_owned(), credential: Credential::Token(token) }
    }

    /// Which quotas apply to its clients.
    pub(super) fn quota_class(&self, calls: &CallHandler) -> QuotaClass {
        match self.credential {
            Credential::None => calls.quota_class(None),
            Credential::Password(hash) if !calls.passwords().is_registered() => QuotaClass::Token(hash),
            Credential::Password(hash) | Credential::Token(hash) => calls.quota_class(Some(Principal::Token(hash))),
        }
    }

    /// Who its clients are to the cluster.
    pub(super) async fn principal(&self, calls: &CallHandler, time: CallTiming) -> Option<Principal> {
        match self.credential {
            Credential::None => None,
            Credential::Password(hash) => calls.passwords().principal(hash, time.deadline()).await,
            Credential::Token(hash) => Some(Principal::Token(hash)),
        }
    }
}

/// The account of a token that was granted to somebody. None: nobody has it.
pub(super) async fn find_account_by_token(calls: &CallHandler, token: &[u8], time: CallTiming) -> Option<Arc<Account>> {
    let hash = TokenHash::from_token(token);
    let find = || {
        let state = calls.node().state();
        let entry = state.access_entries().find(|entry| !entry.configured && entry.tokens.contains(&hash))?;
        Some(Arc::new(Account::from_token(entry, hash, &calls.options().redis.namespace)))
    };
    if let Some(found) = find() {
        return Some(found);
    }
    if !has_token_prefix(token) {
        return None;
    }
    // This node may not know yet that the token was granted.
    calls.read_barrier(time).await.ok()?;
    find()
}

/// All accounts of a node.
pub(super) struct Accounts {
    /// The account of all clients, if there are no passwords.
    default_account: Option<Arc<Account>>,
    by_password: Vec<(PaddedPassword, Arc<Account>)>,
}

/// A password, padded so that all have one length. Comparing two of them takes the same time wherever they differ.
struct PaddedPassword {
    bytes: [u8; PASSWORD_BYTES_MAX],
    length: u64,
}

impl PaddedPassword {
    /// None: it is longer than any password.
    fn new(password: &[u8]) -> Option<Self> {
        let mut bytes = [0; PASSWORD_BYTES_MAX];
        bytes.get_mut(..password.len())?.copy_from_slice(password);
        Some(Self { bytes, length: password.len() as u64 })
    }

    fn constant_time_eq(&self, other: &Self) -> Choice {
        self.bytes.ct_eq(&other.bytes) & self.length.ct_eq(&other.length)
    }
}

impl Accounts {
    pub(super) fn new(options: &RedisOptions) -> Self {
        let account = |user: &str, namespace: &str, credential| {
            Arc::new(Account { user: user.into(), namespace: namespace.into(), credential })
        };
        let default_account =
            options.passwords.is_empty().then(|| account(DEFAULT_USER, &options.namespace, Credential::None));
        let by_password = options.passwords.iter().filter_map(|entry| {
            let namespace = entry.namespace.as_ref().unwrap_or(&options.namespace);
            let credential =
                Credential::Password(PasswordPrincipal::from_redis(entry.user(), namespace, &entry.password).hash);
            Some((PaddedPassword::new(entry.password.as_bytes())?, account(entry.user(), namespace, credential)))
        });
        Self { default_account, by_password: by_password.collect() }
    }

    /// The account of a connection that did not log in. None: it must.
    pub(super) fn default_account(&self) -> Option<Arc<Account>> {
        self.default_account.clone()
    }

    /// The account of a user and password. Takes the same time for every password.
    pub(super) fn find(&self, user: &[u8], password: &[u8]) -> Option<Arc<Account>> {
        if self.default_account.is_some() {
            // The default user of Redis takes any password if none is set.
            return self.default_account().filter(|account| account.user.as_bytes() == user);
        }
        let presented = PaddedPassword::new(password)?;
        let mut found = None;
        for (secret, account) in &self.by_password {
            let user_matches = Choice::from(u8::from(account.user.as_bytes() == user));
            if bool::from(secret.constant_time_eq(&presented) & user_matches) {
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
    fn token_uses_default_namespace_if_covered_else_its_first() {
        let namespace = |patterns: &[&str]| {
            let namespaces = patterns.iter().map(|&pattern| pattern.to_owned()).collect();
            let (tokens, configured, since) = (Vec::new(), false, LogTime(0));
            let entry = AccessEntry { name: "a".into(), role: Role::Use, namespaces, tokens, configured, since };
            Account::from_token(&entry, TokenHash([0; 32]), "default").namespace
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
    fn user_and_password_select_namespace() {
        let accounts = accounts(&[("one", None, None), ("two", None, Some("b")), ("two", Some("ann"), Some("c"))]);
        assert_eq!(accounts.default_account(), None);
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
    fn default_user_accepts_any_password_when_none_is_configured() {
        let accounts = accounts(&[]);
        assert_eq!(accounts.default_account().unwrap().namespace, "all");
        assert_eq!(namespace(&accounts, "default", "whatever").as_deref(), Some("all"));
        assert_eq!(namespace(&accounts, "ann", "whatever"), None);
    }
}
