//! The options for Redis clients.

use std::fmt;
use std::time::Duration;

use leasehold_state_machine::NAMESPACE_BYTES_MAX;

use super::FrontendOptionsError;

/// Longest password, in bytes.
pub(crate) const PASSWORD_BYTES_MAX: usize = 512;
/// Longest name of a user, in bytes.
const USER_BYTES_MAX: usize = 256;
/// The most passwords of a node.
const PASSWORDS_MAX: usize = 1_024;
/// The user of an `AUTH` without one.
pub(crate) const DEFAULT_USER: &str = "default";

/// Accounts, policies and bounds for Redis clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedisOptions {
    /// Where clients reach this node, as `HOST:PORT`. Other nodes send them there. None: where it listens.
    pub advertise: Option<String>,
    /// The namespace of clients without a password. If there are passwords, each client needs one.
    pub namespace: String,
    /// Without passwords, all clients that reach the port may use it.
    pub passwords: Vec<RedisPassword>,
    /// What becomes of a lock without a time to live, which would outlive a crashed holder for ever.
    pub set_without_ttl: SetWithoutTtl,
    /// What becomes of a `DEL` without a look at the owner. Its client may have lost the lock long ago, and would end
    /// the hold of another one.
    pub del_without_owner_check: DelWithoutOwnerCheck,
    /// Open connections. Further clients get an error, and their connections are closed.
    pub connections_max: usize,
    /// A request must be complete so long after its first byte, or its connection is closed.
    pub request_max: Duration,
    /// A connection is closed if its client takes no byte of its replies for so long.
    pub unread_max: Duration,
    /// Scripts that are kept by their SHA-1. Beyond it, those that were not used for the longest time are dropped.
    pub scripts_max: usize,
    /// What the bodies of all kept scripts may have together, in bytes.
    pub scripts_bytes_max: usize,
}

/// A password, with its user and namespace.
#[derive(Clone, PartialEq, Eq)]
pub struct RedisPassword {
    /// The secret.
    pub password: String,
    /// The user of `AUTH user password`. None: `AUTH password`, whose user Redis calls `default`.
    pub user: Option<String>,
    /// The namespace of clients with this password. None: [`RedisOptions::namespace`].
    pub namespace: Option<String>,
}

impl fmt::Debug for RedisPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The password must not get into logs.
        f.debug_struct("RedisPassword").field("user", &self.user).field("namespace", &self.namespace).finish()
    }
}

/// What becomes of a `SET … NX` without a time to live.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetWithoutTtl {
    /// An error.
    Reject,
    /// The lock gets this time to live, and the log says so.
    Cap(Duration),
    /// The lock gets the longest time to live that its namespace allows, and the log says so.
    Allow,
}

/// What becomes of a `DEL`, or of a shortening, of a lock whose owner was not compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DelWithoutOwnerCheck {
    /// An error.
    Reject,
    /// It is done, and the log says so.
    Allow,
}

impl Default for RedisOptions {
    fn default() -> Self {
        Self {
            advertise: None,
            namespace: "default".into(),
            passwords: Vec::new(),
            set_without_ttl: SetWithoutTtl::Reject,
            del_without_owner_check: DelWithoutOwnerCheck::Reject,
            connections_max: 10_000,
            request_max: Duration::from_secs(30),
            unread_max: Duration::from_secs(20),
            scripts_max: 1_024,
            scripts_bytes_max: 4 << 20,
        }
    }
}

impl RedisOptions {
    /// Checks the options.
    pub fn validate(&self) -> Result<(), FrontendOptionsError> {
        check_namespace("redis.namespace", &self.namespace)?;
        if self.passwords.len() > PASSWORDS_MAX {
            let problem = format!("must have at most {PASSWORDS_MAX} entries, not {}", self.passwords.len());
            return invalid_option("redis.passwords", problem);
        }
        for (i, password) in self.passwords.iter().enumerate() {
            password.validate()?;
            let is_duplicate =
                |other: &&RedisPassword| other.user() == password.user() && other.password == password.password;
            if self.passwords.iter().take(i).find(is_duplicate).is_some() {
                let problem = format!("the same password is listed twice for user {:?}", password.user());
                return invalid_option("redis.passwords", problem);
            }
        }
        if let SetWithoutTtl::Cap(cap) = self.set_without_ttl
            && cap < Duration::from_millis(1)
        {
            return invalid_option("redis.set-without-ttl-cap", "must be at least 1 ms".into());
        }
        // A semaphore has no more permits.
        let permits_max = u32::MAX as usize >> 3;
        for (field, value, max) in [
            ("redis.connections-max", self.connections_max, permits_max),
            ("redis.scripts-max", self.scripts_max, usize::MAX),
            ("redis.scripts-bytes-max", self.scripts_bytes_max, usize::MAX),
        ] {
            if !(1..=max).contains(&value) {
                return invalid_option(field, format!("{value} is not between 1 and {max}"));
            }
        }
        for (field, value) in [("redis.request-max", self.request_max), ("redis.unread-max", self.unread_max)] {
            if value.is_zero() {
                return invalid_option(field, "must be greater than zero".into());
            }
        }
        Ok(())
    }
}

impl RedisPassword {
    pub(crate) fn user(&self) -> &str {
        self.user.as_deref().unwrap_or(DEFAULT_USER)
    }

    fn validate(&self) -> Result<(), FrontendOptionsError> {
        let length = self.password.len();
        if !(1..=PASSWORD_BYTES_MAX).contains(&length) {
            let problem = format!("must be between 1 and {PASSWORD_BYTES_MAX} bytes long, not {length}");
            return invalid_option("redis.passwords.password", problem);
        }
        if let Some(user) = &self.user {
            check_text("redis.passwords.user", user, USER_BYTES_MAX)?;
        }
        self.namespace.as_deref().map_or(Ok(()), |name| check_namespace("redis.passwords.namespace", name))
    }
}

fn check_namespace(field: &'static str, value: &str) -> Result<(), FrontendOptionsError> {
    check_text(field, value, NAMESPACE_BYTES_MAX)
}

fn check_text(field: &'static str, value: &str, bytes_max: usize) -> Result<(), FrontendOptionsError> {
    if !(1..=bytes_max).contains(&value.len()) {
        return invalid_option(field, format!("must be between 1 and {bytes_max} bytes long, not {}", value.len()));
    }
    if value.chars().any(char::is_control) {
        return invalid_option(field, "must not contain control characters".into());
    }
    Ok(())
}

fn invalid_option<T>(field: &'static str, problem: String) -> Result<T, FrontendOptionsError> {
    Err(FrontendOptionsError { field, problem })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validation_error(change: impl FnOnce(&mut RedisOptions)) -> FrontendOptionsError {
        let mut options = RedisOptions::default();
        change(&mut options);
        options.validate().unwrap_err()
    }

    fn password(password: &str) -> RedisPassword {
        RedisPassword { password: password.into(), user: None, namespace: None }
    }

    #[test]
    fn defaults_are_valid_and_reject_unsafe_commands() {
        let options = RedisOptions::default();
        assert_eq!(options.validate(), Ok(()));
        assert_eq!(options.set_without_ttl, SetWithoutTtl::Reject);
        assert_eq!(options.del_without_owner_check, DelWithoutOwnerCheck::Reject);
    }

    #[test]
    fn validation_error_names_invalid_field() {
        assert_eq!(validation_error(|o| o.namespace.clear()).field, "redis.namespace");
        assert_eq!(validation_error(|o| o.connections_max = 0).field, "redis.connections-max");
        assert_eq!(validation_error(|o| o.connections_max = usize::MAX).field, "redis.connections-max");
        assert_eq!(validation_error(|o| o.scripts_max = 0).field, "redis.scripts-max");
        assert_eq!(validation_error(|o| o.request_max = Duration::ZERO).field, "redis.request-max");
        let cap = validation_error(|o| o.set_without_ttl = SetWithoutTtl::Cap(Duration::ZERO));
        assert_eq!(cap.field, "redis.set-without-ttl-cap");
        assert_eq!(validation_error(|o| o.passwords.push(password(""))).field, "redis.passwords.password");
        let duplicate = validation_error(|o| {
            o.passwords.push(password("a"));
            o.passwords.push(RedisPassword { user: Some("default".into()), ..password("a") });
        });
        assert!(duplicate.to_string().contains("twice"), "{duplicate}");
        let bad_namespace = RedisPassword { namespace: Some("a\nb".into()), ..password("a") };
        assert_eq!(validation_error(|o| o.passwords.push(bad_namespace)).field, "redis.passwords.namespace");
    }

    #[test]
    fn debug_output_omits_passwords() {
        let debug_output =
            format!("{:?}", RedisOptions { passwords: vec![password("sesame")], ..RedisOptions::default() });
        assert!(!debug_output.contains("sesame"), "{debug_output}");
    }
}
