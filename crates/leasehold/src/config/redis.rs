//! The `[redis]` table of the config file.

use std::path::PathBuf;
use std::time::Duration;

use leasehold_command_io::args::parse_duration;
use leasehold_consensus::Limits;
use leasehold_frontend::{DelWithoutOwnerCheck, RedisOptions, RedisPassword, SetWithoutTtl};
use leasehold_platform::duration;
use leasehold_platform::settings::{self, Secret, display_path};
use serde::Deserialize;

use super::file::trim_name;
use super::{ConfigError, lenient};

/// The keys of the `[redis]` table, and the flags of its addresses. Durations are strings, such as "1h".
#[derive(Debug, Clone, Default, clap::Args, Deserialize)]
#[group(skip)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct FileRedis {
    /// Listen address for Redis clients (default: disabled; the usual port is 7403)
    #[arg(id = "redis_listen", long = "redis-listen", env = "LEASEHOLD_REDIS_LISTEN", value_name = "HOST:PORT")]
    pub(super) listen: Option<String>,
    /// Address that other nodes redirect Redis clients to (default: the redis-listen address, with a wildcard host
    /// replaced by the host from `advertise` or `peers`)
    #[arg(
        id = "redis_advertise",
        long = "redis-advertise",
        env = "LEASEHOLD_REDIS_ADVERTISE",
        value_name = "HOST:PORT"
    )]
    pub(super) advertise: Option<String>,
    /// Listen address for a dedicated Redis Sentinel port, which .NET clients need for failover (default: disabled; the
    /// usual port is 26379)
    #[arg(
        id = "redis_sentinel_listen",
        long = "redis-sentinel-listen",
        env = "LEASEHOLD_REDIS_SENTINEL_LISTEN",
        value_name = "HOST:PORT"
    )]
    pub(super) sentinel_listen: Option<String>,
    /// Address that other nodes announce for the Sentinel port (default: the redis-sentinel-listen address, with a
    /// wildcard host replaced by the host from `redis-advertise`)
    #[arg(
        id = "redis_sentinel_advertise",
        long = "redis-sentinel-advertise",
        env = "LEASEHOLD_REDIS_SENTINEL_ADVERTISE",
        value_name = "HOST:PORT"
    )]
    pub(super) sentinel_advertise: Option<String>,
    /// Namespace of Redis clients (default: `default`)
    #[arg(skip)]
    namespace: Option<String>,
    #[arg(skip)]
    passwords: Vec<FilePassword>,
    /// Policy for locks without a TTL: `refuse`, `cap` or `allow` (default: `refuse`)
    #[arg(skip)]
    #[serde(deserialize_with = "lenient::keyword")]
    set_without_ttl: Option<CommandPolicy>,
    /// The TTL that the policy `cap` assigns
    #[arg(skip)]
    #[serde(deserialize_with = "lenient::duration")]
    set_without_ttl_cap: Option<String>,
    /// Policy for deletions that do not check the owner: `refuse` or `allow` (default: `refuse`)
    #[arg(skip)]
    #[serde(deserialize_with = "lenient::keyword")]
    del_without_owner_check: Option<CommandPolicy>,
    /// Maximum number of Redis client connections (default: only the node's limit)
    #[arg(skip)]
    #[serde(deserialize_with = "lenient::number")]
    connections_max: Option<usize>,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct FilePassword {
    /// A password. If any is configured, every Redis client must authenticate
    password: Option<String>,
    /// File that contains the password
    password_file: Option<PathBuf>,
    /// User name for this password (default: `default`)
    user: Option<String>,
    /// Namespace that this password selects (default: `redis.namespace`)
    namespace: Option<String>,
}

impl std::fmt::Debug for FilePassword {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Keep the password out of logs.
        f.debug_struct("FilePassword").field("user", &self.user).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum CommandPolicy {
    Refuse,
    Cap,
    Allow,
}

fn config_error<T>(field: &str, problem: impl Into<String>) -> Result<T, ConfigError> {
    Err(ConfigError::new(field, problem))
}

impl FileRedis {
    pub(super) fn password_files(&self) -> impl Iterator<Item = &PathBuf> {
        self.passwords.iter().filter_map(|password| password.password_file.as_ref())
    }

    pub(super) fn resolve(self, warnings: &mut Vec<String>) -> Result<RedisOptions, ConfigError> {
        let default = RedisOptions::default();
        let set_without_ttl = self.set_without_ttl()?;
        if let SetWithoutTtl::Cap(cap) = set_without_ttl {
            let limits = Limits::default();
            let [ttl_min, ttl_max] = [limits.ttl_ms_min, limits.ttl_ms_max].map(Duration::from_millis);
            if !(ttl_min..=ttl_max).contains(&cap) {
                let clamped = duration::format(cap.clamp(ttl_min, ttl_max));
                warnings
                    .push(format!("redis.set-without-ttl-cap: outside the allowed TTL range; clamped to {clamped}"));
            }
        }
        let del_without_owner_check = match self.del_without_owner_check {
            None => default.del_without_owner_check,
            Some(CommandPolicy::Refuse) => DelWithoutOwnerCheck::Reject,
            Some(CommandPolicy::Allow) => DelWithoutOwnerCheck::Allow,
            Some(CommandPolicy::Cap) => {
                let problem = "\"cap\" does not apply to deletions: use \"refuse\" or \"allow\"";
                return config_error("redis.del-without-owner-check", problem);
            }
        };
        let options = RedisOptions {
            advertise_address: self.advertise,
            sentinel_advertise_address: self.sentinel_advertise,
            namespace: self.namespace.map_or(default.namespace, |text| trim_name("redis.namespace", text, warnings)),
            passwords: resolve_passwords(self.passwords, warnings)?,
            set_without_ttl,
            del_without_owner_check,
            connections_max: self.connections_max,
            ..default
        };
        options.validate().map_err(|error| ConfigError::new(error.field, error.problem))?;
        Ok(options)
    }

    fn set_without_ttl(&self) -> Result<SetWithoutTtl, ConfigError> {
        let field = "redis.set-without-ttl-cap";
        let parse = |text| parse_duration(text).or_else(|error| config_error(field, format!("{text:?}: {error}")));
        let cap = self.set_without_ttl_cap.as_deref().map(parse).transpose()?;
        match (self.set_without_ttl, cap) {
            (Some(CommandPolicy::Cap), None) => {
                config_error(field, "required with set-without-ttl = \"cap\": specify the TTL to apply, such as \"1h\"")
            }
            (Some(CommandPolicy::Cap), Some(cap)) if cap < Duration::from_millis(1) => {
                config_error(field, "must be at least 1ms")
            }
            (Some(CommandPolicy::Cap), Some(cap)) => Ok(SetWithoutTtl::Cap(cap)),
            (_, Some(_)) => config_error(field, "only applies with set-without-ttl = \"cap\""),
            (None | Some(CommandPolicy::Refuse), None) => Ok(SetWithoutTtl::Reject),
            (Some(CommandPolicy::Allow), None) => Ok(SetWithoutTtl::Allow),
        }
    }
}

/// Returns all passwords as written, followed by their forms without surrounding quotes or whitespace, where those
/// differ.
fn resolve_passwords(
    entries: Vec<FilePassword>,
    warnings: &mut Vec<String>,
) -> Result<Vec<RedisPassword>, ConfigError> {
    let (mut passwords, mut cleaned_passwords) = (Vec::with_capacity(entries.len()), Vec::new());
    for (i, entry) in entries.into_iter().enumerate() {
        let (password, cleaned) = entry.resolve(i, warnings)?;
        cleaned_passwords.extend(cleaned.map(|cleaned| RedisPassword { password: cleaned, ..password.clone() }));
        passwords.push(password);
    }
    for password in &cleaned_passwords {
        let same = |other: &&RedisPassword| (&other.user, &other.password) == (&password.user, &password.password);
        // The cleaned password is ambiguous if another entry maps it to a different namespace.
        if cleaned_passwords.iter().filter(same).any(|other| other.namespace != password.namespace) {
            warnings.push(
                "redis.passwords: two passwords for different namespaces differ only in surrounding \
             quotes or spaces, so clients must send them exactly as written"
                    .into(),
            );
        } else if !passwords.iter().any(|other| same(&other)) {
            passwords.push(password.clone());
        }
    }
    Ok(passwords)
}

impl FilePassword {
    /// Returns the password as written and, if it differs, the password without surrounding quotes or whitespace.
    fn resolve(self, i: usize, warnings: &mut Vec<String>) -> Result<(RedisPassword, Option<String>), ConfigError> {
        let entry = format!("redis.passwords[{i}]");
        let secret = match (self.password, self.password_file) {
            (Some(password), None) => {
                let secret = Secret::from(password.as_str());
                if password.contains(char::is_control) {
                    warnings.push(format!("{entry}.password: contains a control character. A backslash inside double quotes starts an escape sequence: use single quotes"));
                } else {
                    warnings.extend(secret.likely_mistake().map(|warning| format!("{entry}.password: {warning}")));
                }
                secret
            }
            (None, Some(path)) => {
                let (field, shown) = (format!("{entry}.password-file"), display_path(&path));
                let secret =
                    Secret::read(&path).or_else(|problem| config_error(&field, format!("{shown} {problem}")))?;
                warnings.extend(secret.likely_mistake().map(|warning| format!("{field}: {shown} {warning}")));
                secret
            }
            (None, None) => return config_error(&entry, "neither password nor password-file is set"),
            (Some(_), Some(_)) => return config_error(&entry, "both password and password-file are set"),
        };
        if let Some(user) = &self.user {
            let cleaned = settings::trim_whitespace(user);
            if cleaned != user || settings::is_quoted(cleaned) || settings::find_confusable_char(user).is_some() {
                warnings.push(format!(
                    "{entry}.user: clients must send the name exactly as written ({}), including any surrounding \
                     quotes or spaces",
                    settings::escape_confusables(user)
                ));
            }
        }
        let namespace = self.namespace.map(|text| trim_name(&format!("{entry}.namespace"), text, warnings));
        Ok((RedisPassword { password: secret.raw, user: self.user, namespace }, secret.cleaned))
    }
}
