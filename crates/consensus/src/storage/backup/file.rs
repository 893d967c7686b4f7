//! The text of a backup file.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_state_machine::{
    AccessEntry, Limit, LimitRange, Limits, LogTime, PatternState, RedisMove, ReplacedCluster, Role, Setting,
    StoredLimit, TokenHash, TrackedPattern,
};
use serde::{Deserialize, Serialize};

use super::{Backup, BackupError, parse_cluster_id};

pub(super) const HEADER_PREFIX: &str = "# Backup of a Leasehold cluster";
pub(super) const CHECKSUM_PREFIX: &str = "\n# Checksum ";
/// The format version. Increment it for each new section, which an older build would not restore.
pub(super) const FORMAT: u32 = 4;

/// The TOML document between the header line and the checksum line.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct BackupFile {
    format: u32,
    cluster: String,
    /// `time` in human-readable form.
    #[serde(rename = "made")]
    created_at: String,
    time: u64,
    level: u32,
    next_number: u64,
    #[serde(default)]
    longest_lease_ms: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    access_required: bool,
    members: BTreeMap<String, String>,
    limits: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    namespaces: BTreeMap<String, BTreeMap<String, u64>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    replaced: Vec<SavedReplacedCluster>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    access: Vec<SavedPrincipal>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    settings: Vec<SavedSetting>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    redis_moves: Vec<RedisMove>,
}

/// An entry of [`Backup::settings`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, tag = "kind", rename_all = "kebab-case")]
enum SavedSetting {
    RedisDatabase { database: u32, namespace: String },
    Tracked(SavedPattern),
    RateLimit { principal: String, per_second: u32 },
    MetricsKey { key: [u8; 32] },
    DaprAppIdRequired,
    Semaphore { namespace: String, name: String, limit: u32, exclude: BTreeSet<u32> },
}

/// A pattern with its entry of [`Backup::pattern_states`]. Older builds ignore unknown fields here, so they can still
/// restore the backup.
#[derive(Debug, Serialize, Deserialize)]
struct SavedPattern {
    #[serde(flatten)]
    options: TrackedPattern,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    delegated: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    locks: BTreeMap<String, bool>,
}

/// An entry of [`Backup::principals`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedPrincipal {
    name: String,
    role: Role,
    namespaces: Vec<String>,
    /// Hashes of the principal's access tokens.
    tokens: Vec<TokenHash>,
    /// Whether the principal came from a password in a config file.
    #[serde(rename = "configured", default, skip_serializing_if = "std::ops::Not::not")]
    is_from_config: bool,
}

/// An entry of [`Backup::replaced_clusters`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedReplacedCluster {
    cluster: String,
    addresses: Vec<String>,
}

/// Parses only the format version, because a newer format may contain unknown fields.
#[derive(Deserialize)]
struct VersionProbe {
    format: u32,
}

impl Backup {
    #[must_use]
    pub fn to_text(&self) -> String {
        // Clamp each limit, because one that was set before the `ChangeLimits` operation existed may be out of range.
        let value = |limit: Limit, value: u64| value.clamp(limit.range().min, limit.range().max);
        let named = |(limit, set): (Limit, u64)| (limit.name().to_owned(), value(limit, set));
        let limits = Limit::ALL.into_iter().map(|limit| (limit, limit.get(&self.limits)));
        let namespace_overrides = |(namespace, namespace_overrides): (&String, &BTreeMap<Limit, u64>)| {
            (namespace.clone(), namespace_overrides.iter().map(|(limit, value)| named((*limit, *value))).collect())
        };
        let lost = |old: &ReplacedCluster| SavedReplacedCluster {
            cluster: old.cluster.to_string(),
            addresses: old.addresses.clone(),
        };
        // Save `other_addresses` as an extra `replaced` entry with this cluster's id. An older build that restores the
        // backup then contacts these addresses too.
        let elsewhere = ReplacedCluster { cluster: self.cluster, addresses: self.other_addresses.clone() };
        let elsewhere = Some(elsewhere).filter(|elsewhere| !elsewhere.addresses.is_empty());
        let content = BackupFile {
            format: FORMAT,
            redis_moves: self.redis_moves.clone(),
            cluster: self.cluster.to_string(),
            created_at: self.format_created_at(),
            time: self.created_at_s,
            level: self.level,
            next_number: self.next_number,
            longest_lease_ms: self.longest_lease_ms,
            members: self.members.iter().map(|(node, address)| (node.to_string(), address.clone())).collect(),
            limits: limits.map(named).collect(),
            namespaces: self.limit_overrides.iter().map(namespace_overrides).collect(),
            replaced: self.replaced_clusters.iter().chain(&elsewhere).map(lost).collect(),
            access: self.principals.iter().cloned().map(SavedPrincipal::from_entry).collect(),
            settings: self
                .settings
                .iter()
                .cloned()
                .map(|setting| SavedSetting::new(setting, &self.pattern_states))
                .collect(),
            access_required: self.access_required,
        };
        let content = toml::to_string(&content).expect("strings, maps and numbers below 2^63 are valid TOML");
        let text = format!("{HEADER_PREFIX}: contains limits and principals, but no locks\n\n{}", content.trim_end());
        format!("{text}{CHECKSUM_PREFIX}{:08x}\n", crc32fast::hash(text.as_bytes()))
    }

    /// Parses and validates the contents of a backup file.
    pub fn parse(text: &str) -> Result<Self, BackupError> {
        // Copying the file may have changed its line endings.
        let text = text.replace("\r\n", "\n");
        if text.trim().is_empty() {
            return Err(BackupError::Empty);
        }
        if !text.starts_with(HEADER_PREFIX) {
            return Err(BackupError::NotABackup);
        }
        let (content, checksum) = text.trim_end().rsplit_once(CHECKSUM_PREFIX).ok_or(BackupError::Truncated)?;
        if checksum.len() < 8 {
            return Err(BackupError::Truncated);
        }
        if u32::from_str_radix(checksum, 16) != Ok(crc32fast::hash(content.as_bytes())) {
            return Err(BackupError::ChecksumMismatch);
        }
        let malformed = |error: toml::de::Error| BackupError::Malformed(error.message().to_owned());
        let VersionProbe { format } = toml::from_str(content).map_err(malformed)?;
        if format > FORMAT {
            return Err(BackupError::UnsupportedVersion { found: format });
        }
        toml::from_str::<BackupFile>(content).map_err(malformed)?.into_backup().map_err(BackupError::Malformed)
    }
}

impl BackupFile {
    fn into_backup(self) -> Result<Backup, String> {
        let parse_limits =
            |named: BTreeMap<String, u64>| named.into_iter().map(parse_limit).collect::<Result<BTreeMap<_, _>, _>>();
        let mut limits = Limits::default();
        parse_limits(self.limits)?.into_iter().for_each(|(limit, value)| limit.set(&mut limits, value));
        let parse_namespace = |(namespace, overrides)| Ok((namespace, parse_limits(overrides)?));
        let member = |(node, address): (String, String)| {
            node.parse().map(|node| (node, address)).map_err(|_| format!("{node:?} is not a node ID"))
        };
        let lost = |old: SavedReplacedCluster| {
            Ok(ReplacedCluster { cluster: parse_cluster_id(&old.cluster)?, addresses: old.addresses })
        };
        let own_cluster = parse_cluster_id(&self.cluster)?;
        let replaced_clusters: Vec<ReplacedCluster> =
            self.replaced.into_iter().map(lost).collect::<Result<_, String>>()?;
        let (elsewhere, replaced_clusters): (Vec<_>, Vec<_>) =
            replaced_clusters.into_iter().partition(|old| old.cluster == own_cluster);
        Ok(Backup {
            cluster: own_cluster,
            other_addresses: elsewhere.into_iter().flat_map(|old| old.addresses).collect(),
            created_at_s: self.time,
            level: self.level,
            next_number: self.next_number,
            longest_lease_ms: self.longest_lease_ms,
            members: self.members.into_iter().map(member).collect::<Result<_, _>>()?,
            limits,
            limit_overrides: self.namespaces.into_iter().map(parse_namespace).collect::<Result<_, String>>()?,
            replaced_clusters,
            principals: self.access.into_iter().map(SavedPrincipal::into_entry).collect(),
            pattern_states: self.settings.iter().filter_map(SavedSetting::pattern_state).collect(),
            settings: self.settings.into_iter().map(SavedSetting::into_setting).collect(),
            redis_moves: self.redis_moves,
            access_required: self.access_required,
        })
    }
}

impl SavedPrincipal {
    fn from_entry(entry: AccessEntry) -> Self {
        let AccessEntry { name, role, namespaces, tokens, configured: is_from_config, created_at: _ } = entry;
        Self { name, role, namespaces, tokens, is_from_config }
    }

    fn into_entry(self) -> AccessEntry {
        let Self { name, role, namespaces, tokens, is_from_config } = self;
        AccessEntry { name, role, namespaces, tokens, configured: is_from_config, created_at: LogTime(0) }
    }
}

impl SavedSetting {
    fn new(setting: Setting, states: &[PatternState]) -> Self {
        match setting {
            Setting::RedisDatabase { database, namespace } => Self::RedisDatabase { database, namespace },
            Setting::Tracked(options) => {
                let is_own =
                    |state: &&PatternState| state.namespace == options.namespace && state.pattern == options.pattern;
                let PatternState { is_delegated, locks, .. } = states.iter().find(is_own).cloned().unwrap_or_default();
                Self::Tracked(SavedPattern { options, delegated: is_delegated, locks })
            }
            Setting::RateLimit { principal, per_second } => Self::RateLimit { principal, per_second },
            Setting::MetricsKey(key) => Self::MetricsKey { key },
            Setting::DaprAppIdRequired => Self::DaprAppIdRequired,
            Setting::Semaphore { namespace, name, limit } => {
                Self::Semaphore { namespace, name, limit: limit.slot_count, exclude: limit.excluded }
            }
        }
    }

    fn pattern_state(&self) -> Option<PatternState> {
        let Self::Tracked(SavedPattern { options, delegated, locks }) = self else { return None };
        let (namespace, pattern) = (options.namespace.clone(), options.pattern.clone());
        let state = PatternState { namespace, pattern, is_delegated: *delegated, locks: locks.clone() };
        (*delegated || !locks.is_empty()).then_some(state)
    }

    fn into_setting(self) -> Setting {
        match self {
            Self::RedisDatabase { database, namespace } => Setting::RedisDatabase { database, namespace },
            Self::Tracked(saved) => Setting::Tracked(saved.options),
            Self::RateLimit { principal, per_second } => Setting::RateLimit { principal, per_second },
            Self::MetricsKey { key } => Setting::MetricsKey(key),
            Self::DaprAppIdRequired => Setting::DaprAppIdRequired,
            Self::Semaphore { namespace, name, limit, exclude } => {
                Setting::Semaphore { namespace, name, limit: StoredLimit { slot_count: limit, excluded: exclude } }
            }
        }
    }
}

fn parse_limit((name, value): (String, u64)) -> Result<(Limit, u64), String> {
    let limit = Limit::ALL.into_iter().find(|limit| limit.name() == name);
    let limit = limit.ok_or_else(|| format!("unknown limit {name}"))?;
    let LimitRange { min, max, .. } = limit.range();
    if !(min..=max).contains(&value) {
        return Err(format!("{name} is {value}, but must be between {min} and {max}"));
    }
    Ok((limit, value))
}
