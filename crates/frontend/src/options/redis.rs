//! Options of the Redis API.

use std::fmt;
use std::time::Duration;

use leasehold_state_machine::NAMESPACE_BYTES_MAX;

use super::FrontendOptionsError;

pub(crate) const PASSWORD_BYTES_MAX: usize = 512;
const USER_BYTES_MAX: usize = 256;
/// Maximum number of passwords per node.
const PASSWORDS_MAX: usize = 1_024;
/// The user name that applies when `AUTH` omits one.
pub(crate) const DEFAULT_USER: &str = "default";

/// Credentials, policies and limits for Redis clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedisOptions {
    /// The `HOST:PORT` to which other nodes direct clients for this node. Defaults to the listen address.
    pub advertise_address: Option<String>,
    /// Like `advertise_address`, for the dedicated Sentinel port.
    pub sentinel_advertise_address: Option<String>,
    /// Another `HOST:PORT` of this node, whose host is advertised in place of a wildcard listen address. May be empty.
    pub node_address: String,
    /// The namespace for clients without a password. If any passwords are configured, every client must authenticate.
    pub namespace: String,
    /// The accepted passwords. If empty, clients do not need a password.
    pub passwords: Vec<RedisPassword>,
    /// Policy for a lock without a TTL, which would never be released if its holder crashed.
    pub set_without_ttl: SetWithoutTtl,
    /// Policy for a `DEL` that does not check the owner. The client may have lost the lock long ago, and would release
    /// another client's grant.
    pub del_without_owner_check: DelWithoutOwnerCheck,
    /// Maximum number of open connections, in addition to the node's limit. Further clients get an error and are
    /// disconnected.
    pub connections_max: Option<usize>,
    /// A connection is closed if a request is still incomplete this long after its first byte.
    pub request_timeout: Duration,
    /// A connection is closed if its client reads none of its pending replies for this long.
    pub write_timeout: Duration,
    /// Maximum number of scripts cached by SHA-1. The least recently used ones are evicted first.
    pub scripts_max: usize,
    /// Maximum total size of the cached scripts.
    pub scripts_bytes_max: usize,
}

/// A password, with its user and namespace.
#[derive(Clone, PartialEq, Eq)]
pub struct RedisPassword {
    /// The secret value.
    pub password: String,
    /// The user in `AUTH user password`. `None` matches `AUTH password`, for which Redis assumes the user `default`.
    pub user: Option<String>,
    /// The namespace for clients with this password. Defaults to [`RedisOptions::namespace`].
    pub namespace: Option<String>,
}

impl fmt::Debug for RedisPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The password must never appear in logs.
        f.debug_struct("RedisPassword").field("user", &self.user).field("namespace", &self.namespace).finish()
    }
}

/// Policy for a `SET … NX` without a TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetWithoutTtl {
    /// Return an error.
    Reject,
    /// Use this TTL, and log that it was applied.
    Cap(Duration),
    /// Use the maximum TTL of the namespace, and log that it was applied.
    Allow,
}

/// Policy for deleting a lock or shortening its TTL without checking its owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DelWithoutOwnerCheck {
    /// Return an error.
    Reject,
    /// Execute the command, and log it.
    Allow,
}

impl Default for RedisOptions {
    fn default() -> Self {
        Self {
            advertise_address: None,
            sentinel_advertise_address: None,
            node_address: String::new(),
            namespace: "default".into(),
            passwords: Vec::new(),
            set_without_ttl: SetWithoutTtl::Reject,
            del_without_owner_check: DelWithoutOwnerCheck::Reject,
            connections_max: None,
            request_timeout: Duration::from_secs(30),
            write_timeout: Duration::from_secs(20),
            scripts_max: 1_024,
            scripts_bytes_max: 4 << 20,
        }
    }
}

impl RedisOptions {
    /// Returns an error for the first invalid option.
    pub fn validate(&self) -> Result<(), FrontendOptionsError> {
        check_text("redis.namespace", &self.namespace, NAMESPACE_BYTES_MAX)?;
        if self.passwords.len() > PASSWORDS_MAX {
            let problem = format!("must have at most {PASSWORDS_MAX} entries, not {}", self.passwords.len());
            return invalid_option("redis.passwords", problem);
        }
        for (i, password) in self.passwords.iter().enumerate() {
            password.validate()?;
            let is_same =
                |other: &RedisPassword| other.user() == password.user() && other.password == password.password;
            if self.passwords.iter().take(i).any(is_same) {
                let problem = format!("the same password is listed twice for user {:?}", password.user());
                return invalid_option("redis.passwords", problem);
            }
        }
        if let SetWithoutTtl::Cap(cap) = self.set_without_ttl
            && cap < Duration::from_millis(1)
        {
            return invalid_option("redis.set-without-ttl-cap", "must be at least 1 ms".into());
        }
        // The maximum number of permits that a semaphore supports.
        let permits_max = u32::MAX as usize >> 3;
        for (field, value, max) in [
            ("redis.connections-max", self.connections_max.unwrap_or(permits_max), permits_max),
            ("RedisOptions::scripts_max", self.scripts_max, usize::MAX),
            ("RedisOptions::scripts_bytes_max", self.scripts_bytes_max, usize::MAX),
        ] {
            if !(1..=max).contains(&value) {
                return invalid_option(field, format!("{value} is not between 1 and {max}"));
            }
        }
        for (field, value) in [
            ("RedisOptions::request_timeout", self.request_timeout),
            ("RedisOptions::write_timeout", self.write_timeout),
        ] {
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
        let check_namespace = |name| check_text("redis.passwords.namespace", name, NAMESPACE_BYTES_MAX);
        self.namespace.as_deref().map_or(Ok(()), check_namespace)
    }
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
        assert_eq!(validation_error(|o| o.connections_max = Some(0)).field, "redis.connections-max");
        assert_eq!(validation_error(|o| o.connections_max = Some(usize::MAX)).field, "redis.connections-max");
        assert_eq!(validation_error(|o| o.scripts_max = 0).field, "RedisOptions::scripts_max");
        assert_eq!(validation_error(|o| o.request_timeout = Duration::ZERO).field, "RedisOptions::request_timeout");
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
