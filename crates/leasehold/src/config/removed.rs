//! The settings that restored a cluster up to 0.6.0.
//!
//! One may have been left on since the last restore, so it must not keep a node from starting after an upgrade.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;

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
    /// Returns a warning for each setting that is present. `is_in_file` is whether the config file has `bootstrap-from`.
    pub(super) fn warnings(&self, is_in_file: bool) -> Vec<String> {
        let settings = [
            ("bootstrap-from", self.bootstrap_from.is_some() || is_in_file),
            ("restore", self.restore.is_some()),
            ("grace-period", self.grace_period.is_some()),
            ("holders-stopped", self.holders_stopped == Some(true)),
        ];
        let warn = |name| {
            format!(
                "{name}: ignored. Remove the setting. To restore a cluster, run `leasehold cluster init --from BACKUP`"
            )
        };
        settings.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| warn(name)).collect()
    }
}
