//! Backups, from which a lost cluster can be restored.
//!
//! A backup contains no locks: they are leases, so a copy would be stale immediately. The long-lived state is small and
//! consists of the limits, settings, names of tracked locks, access control, the fencing token counter and the members.
//! A backup is therefore a human-readable TOML file, usually of a few KB, with a checksum on its last line.

mod file;

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use leasehold_state_machine::{
    AccessEntry, ClusterId, Limit, Limits, LogTime, PatternState, RedisMove, ReplacedCluster, Role, Setting,
    StateMachine,
};

use self::file::FORMAT;
use crate::types::NodeNumber;

/// The long-lived state of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    pub cluster: ClusterId,
    /// Creation time, in seconds since the Unix epoch.
    pub created_at_s: u64,
    /// The format level of the cluster.
    pub level: u32,
    /// A number greater than every fencing token and lease number issued so far.
    pub next_number: u64,
    /// The longest remaining or renewable TTL of any lease, in ms. It can exceed the limits if they were lowered after
    /// the lease was granted.
    pub longest_lease_ms: u64,
    /// The peer address of each member, by node number.
    pub members: BTreeMap<NodeNumber, String>,
    /// Other addresses that the nodes have used, before or after those in `members`.
    pub other_addresses: Vec<String>,
    /// The cluster-wide limits.
    pub limits: Limits,
    /// Per-namespace overrides of the limits.
    pub limit_overrides: BTreeMap<String, BTreeMap<Limit, u64>>,
    /// The clusters that this cluster replaced.
    pub replaced_clusters: Vec<ReplacedCluster>,
    /// The principals and their permissions. Timestamps are not saved, nor are passwords from config files.
    pub principals: Vec<AccessEntry>,
    /// Whether every request requires an access token.
    pub access_required: bool,
    pub settings: Vec<Setting>,
    pub pattern_states: Vec<PatternState>,
    pub redis_moves: Vec<RedisMove>,
}

/// The reason why a file cannot be used as a backup.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    #[error("the file is empty: the `leasehold cluster backup` command may have failed")]
    Empty,
    /// The file does not start with the backup header.
    #[error("not a Leasehold backup: create one with `leasehold cluster backup`")]
    NotABackup,
    /// The end of the file is missing.
    #[error("this backup is truncated: use another copy")]
    Truncated,
    /// The file was modified or is corrupt.
    #[error("this backup was modified or is corrupt (checksum mismatch): use another copy")]
    ChecksumMismatch,
    /// The format version is newer than this build supports.
    #[error(
        "this backup has format version {found}, but this build supports only versions up to {FORMAT}: restore it with \
         the Leasehold release that created it"
    )]
    UnsupportedVersion {
        /// The format version of the file.
        found: u32,
    },
    /// The checksum matches, but the contents are invalid.
    #[error("this backup has invalid contents: {0}")]
    Malformed(String),
}

impl Backup {
    /// Creates a backup of `state`. `addresses` lists every address that the nodes have used. Returns `None` if the
    /// cluster has not been bootstrapped.
    pub(crate) fn from_state(
        state: &StateMachine,
        longest_lease_ms: u64,
        time: Duration,
        members: BTreeMap<NodeNumber, String>,
        addresses: Vec<String>,
    ) -> Option<Self> {
        // During the grace period the cluster has no leases, but those of the replaced cluster may still be valid.
        let longest_lease_ms = longest_lease_ms.max(state.grace_period_left_ms().unwrap_or(0));
        let is_other = |address: &String| !members.values().any(|member| member == address);
        // Omit principals whose only credential is a config-file password. The password could be guessed from its hash,
        // and each node registers its passwords again at startup.
        let saved = state.access_entries().filter(|entry| entry.password_hash().is_none() || entry.tokens.len() > 1);
        Some(Self {
            other_addresses: addresses.into_iter().filter(is_other).collect(),
            cluster: state.cluster()?,
            created_at_s: time.as_secs(),
            level: state.level(),
            next_number: state.counter_upper_bound(),
            longest_lease_ms,
            members,
            limits: state.cluster_limits().clone(),
            limit_overrides: state.all_limit_overrides(),
            replaced_clusters: state.replaced_clusters().to_vec(),
            principals: saved.map(|entry| AccessEntry { created_at: LogTime(0), ..entry.clone() }).collect(),
            access_required: state.is_token_required(),
            settings: state.all_settings().collect(),
            pattern_states: state.pattern_states(),
            redis_moves: state.redis_moves().to_vec(),
        })
    }

    /// Removes the principals with the `admin` role, except those in `keep`, and returns their names. A backup cannot show
    /// that a token was revoked after it was taken (RULES.md, M84). Fails if a name in `keep` is not an admin's.
    pub fn remove_admins(&mut self, keep: &[String]) -> Result<Vec<String>, String> {
        let is_admin = |entry: &AccessEntry| entry.role == Role::Admin;
        let has_admin = |name: &String| self.principals.iter().any(|entry| is_admin(entry) && entry.name == *name);
        if let Some(name) = keep.iter().find(|name| !has_admin(name)) {
            return Err(format!("the backup has no admin named {name:?}"));
        }
        let removed = self.principals.extract_if(.., |entry| is_admin(entry) && !keep.contains(&entry.name));
        Ok(removed.map(|entry| entry.name).collect())
    }

    /// Returns the creation time in RFC 3339 format. A time beyond the year 9999 is clamped.
    #[must_use]
    pub fn format_created_at(&self) -> String {
        let unix_s = i64::try_from(self.created_at_s).unwrap_or(i64::MAX);
        let timestamp = Timestamp::from_second(unix_s).unwrap_or(Timestamp::MAX);
        format!("{timestamp:.0}")
    }

    /// Returns the longest time that a lease can last without a renewal.
    #[must_use]
    pub fn ttl_max(&self) -> Duration {
        let overrides = self.limit_overrides.values().filter_map(|overrides| overrides.get(&Limit::TtlMsMax)).copied();
        let longest_ms = overrides.fold(self.limits.ttl_ms_max.max(self.longest_lease_ms), u64::max);
        Duration::from_millis(longest_ms)
    }

    /// Returns the clusters that a restore from this backup replaces, ending with the backed-up cluster.
    #[must_use]
    pub fn clusters_to_replace(&self) -> Vec<ReplacedCluster> {
        let this = ReplacedCluster { cluster: self.cluster, addresses: self.addresses().cloned().collect() };
        self.replaced_clusters.iter().cloned().chain([this]).collect()
    }

    /// Returns all addresses at which nodes of this cluster may be running.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &String> {
        self.members.values().chain(&self.other_addresses)
    }
}

pub(crate) fn parse_cluster_id(text: &str) -> Result<ClusterId, String> {
    u128::from_str_radix(text, 16).map(ClusterId).map_err(|_| format!("{text:?} is not a cluster ID"))
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{TokenHash, TrackedPattern};

    use super::file::{CHECKSUM_PREFIX, HEADER_PREFIX};
    use super::*;

    fn access_entry(name: &str, tokens: &[&[u8]]) -> AccessEntry {
        AccessEntry {
            name: name.to_owned(),
            role: Role::Use,
            namespaces: vec!["billing*".to_owned()],
            tokens: tokens.iter().map(|token| TokenHash::from_token(token)).collect(),
            configured: tokens.is_empty(),
            created_at: LogTime(0),
        }
    }

    fn sample_backup() -> Backup {
        Backup {
            cluster: ClusterId(0x5f),
            created_at_s: 1_797_947_000,
            level: 2,
            next_number: 1_885_000_000_000_000,
            longest_lease_ms: 3_600_000,
            members: BTreeMap::from([(1, "10.0.0.1:7401".to_owned()), (12, "[::1]:7401".to_owned())]),
            other_addresses: vec!["10.0.0.9:7401".to_owned()],
            limits: Limits { leases_max: 77, ..Limits::default() },
            limit_overrides: BTreeMap::from([(
                "billing \"EU\"".to_owned(),
                BTreeMap::from([(Limit::TtlMsMax, 172_800_000)]),
            )]),
            replaced_clusters: vec![ReplacedCluster { cluster: ClusterId(9), addresses: vec!["old:1".to_owned()] }],
            principals: vec![access_entry("billing", &[b"new", b"old"]), access_entry("a revoked password", &[])],
            access_required: true,
            settings: vec![
                Setting::RedisDatabase { database: 1, namespace: "django".to_owned() },
                Setting::Tracked(TrackedPattern {
                    pattern: "cron/*".into(),
                    held_max_ms: 5,
                    ..TrackedPattern::default()
                }),
                Setting::RateLimit { principal: "billing".into(), per_second: 9 },
            ],
            redis_moves: Vec::new(),
            pattern_states: vec![PatternState {
                pattern: "cron/*".into(),
                is_delegated: true,
                locks: BTreeMap::from([("cron/a.\"b\"".into(), false), ("cron/acme".into(), true)]),
                ..PatternState::default()
            }],
        }
    }

    #[test]
    fn backup_keeps_the_settings_of_nodes_and_semaphores() {
        let mut backup = sample_backup();
        let limit = leasehold_state_machine::StoredLimit { slot_count: 8, excluded: [2, 5].into() };
        let semaphore = Setting::Semaphore { namespace: "ml".into(), name: "gpus".into(), limit };
        backup.settings.extend([Setting::MetricsKey([7; 32]), Setting::DaprAppIdRequired, semaphore]);
        let text = backup.to_text();
        assert!(text.contains("format = 4"), "{text}");
        assert_eq!(Backup::parse(&text), Ok(backup));
    }

    #[test]
    fn backup_round_trips_as_readable_toml() {
        let text = sample_backup().to_text();
        assert_eq!(Backup::parse(&text), Ok(sample_backup()), "{text}");
        assert_eq!(Backup::parse(&text.replace('\n', "\r\n")), Ok(sample_backup()));
        for expected in [
            "role = \"use\"",
            "access-required = true",
            "leases_max = 77",
            "1 = \"10.0.0.1:7401\"",
            "made = \"2026-12-22T13:43:20Z\"",
        ] {
            assert!(text.contains(expected), "{expected} in {text}");
        }
        assert_eq!(sample_backup().ttl_max(), Duration::from_secs(172_800), "the namespace limit");
        let older = Backup { longest_lease_ms: 259_200_000, ..sample_backup() };
        assert_eq!(older.ttl_max(), Duration::from_secs(259_200), "a lease that predates the limits");
        // A backup without principals has no access section, like one from a build without access control.
        let none = Backup { principals: Vec::new(), access_required: false, ..sample_backup() };
        assert!(!none.to_text().contains("access"));
        assert_eq!(Backup::parse(&none.to_text()), Ok(none));
        let lost = sample_backup().clusters_to_replace();
        assert_eq!(lost.iter().map(|one| one.cluster.0).collect::<Vec<_>>(), [9, 0x5f]);
        assert_eq!(lost[1].addresses, ["10.0.0.1:7401", "[::1]:7401", "10.0.0.9:7401"], "all known addresses");
    }

    #[test]
    fn backup_without_settings_has_no_section_for_them() {
        let backup = Backup { settings: Vec::new(), pattern_states: Vec::new(), ..sample_backup() };
        let text = backup.to_text();
        assert!(!text.contains("settings"), "{text}");
        assert_eq!(Backup::parse(&text), Ok(backup));
    }

    #[test]
    fn invalid_backup_is_rejected_with_specific_error() {
        let text = sample_backup().to_text();
        for length in HEADER_PREFIX.len()..text.len() - 1 {
            assert_eq!(Backup::parse(&text[..length]), Err(BackupError::Truncated), "{length} bytes");
        }
        let other = |text: &str| Backup::parse(text).unwrap_err();
        assert_eq!(other(&text.replace("leases_max = 77", "leases_max = 78")), BackupError::ChecksumMismatch);
        assert_eq!((other("\n"), other("node-id = 1\n")), (BackupError::Empty, BackupError::NotABackup));
        let signed = |content: String| {
            let content = content.rsplit_once(CHECKSUM_PREFIX).unwrap().0.to_owned();
            format!("{content}{CHECKSUM_PREFIX}{:08x}\n", crc32fast::hash(content.as_bytes()))
        };
        let newer = signed(text.replace("format = 4", "format = 5\nmore = []"));
        assert_eq!(other(&newer), BackupError::UnsupportedVersion { found: 5 });
        let wrong = signed(text.replace("leases_max = 77", "leases_max = 0"));
        assert!(matches!(other(&wrong), BackupError::Malformed(why) if why.contains("leases_max is 0")));
    }
}
