//! The settings that restored a cluster up to 0.6.0.
//!
//! One may have been left on since the last restore, so it must not stop a node that has data. On an empty node, it
//! means that somebody expects a restore. If that node started, its peers could form an empty cluster with it, and
//! grant locks that clients still hold.

use std::path::{Path, PathBuf};

use clap::builder::BoolishValueParser;
use leasehold_consensus::belongs_to_cluster;

use super::ConfigError;

const EMPTY_NODE_ADVICE: &str = "no longer restores a cluster, and this node is empty: remove the setting. To restore, \
     start all nodes (with --bootstrap=false if they listen only on loopback), and run `leasehold cluster init --from \
     BACKUP`, which also takes --grace-period. To validate a backup, use --rehearse-from BACKUP --check";

#[derive(Debug, Default, clap::Args)]
pub(super) struct RemovedRestoreArgs {
    #[arg(long, hide = true, env = "LEASEHOLD_BOOTSTRAP_FROM")]
    bootstrap_from: Option<PathBuf>,
    #[arg(long, hide = true, env = "LEASEHOLD_RESTORE")]
    restore: Option<PathBuf>,
    #[arg(long, hide = true, env = "LEASEHOLD_GRACE_PERIOD")]
    grace_period: Option<String>,
    #[arg(long, hide = true, env = "LEASEHOLD_HOLDERS_STOPPED", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = BoolishValueParser::new())]
    holders_stopped: Option<bool>,
}

impl RemovedRestoreArgs {
    /// Rejects these settings for an empty node, and otherwise returns a warning for each that is present. `is_in_file`
    /// is whether the config file has `bootstrap-from`.
    pub(super) fn check(&self, is_in_file: bool, data_dir: &Path) -> Result<Vec<String>, ConfigError> {
        let settings = [
            ("bootstrap-from", self.bootstrap_from.is_some() || is_in_file),
            ("restore", self.restore.is_some()),
            ("grace-period", self.grace_period.is_some()),
            ("holders-stopped", self.holders_stopped == Some(true)),
        ];
        let judge = |name| {
            if !belongs_to_cluster(data_dir) {
                return Err(ConfigError::new(name, EMPTY_NODE_ADVICE));
            }
            Ok(format!(
                "{name}: ignored. Remove the setting. To restore a cluster, run `leasehold cluster init --from BACKUP`"
            ))
        };
        settings.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| judge(name)).collect()
    }
}
