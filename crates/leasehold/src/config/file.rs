//! Reads and parses the config file.

use std::path::{Path, PathBuf};

use leasehold_platform::settings::{self, Secret, display_path};
use serde::Deserialize;

use super::dapr::FileDapr;
use super::encryption::{EncryptionArgs, PlaintextPolicy};
use super::node_id::NodeIdSetting;
use super::redis::FileRedis;
use super::tuning::FileTuning;
use super::{ConfigError, diagnostics, lenient};
use crate::command_line::name_warning;
use crate::logging::LogFormat;

/// The contents of the config file.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct File {
    #[serde(default, deserialize_with = "lenient::node_id")]
    pub(super) node_id: Option<NodeIdSetting>,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) listen: Option<String>,
    pub(super) peer_listen: Option<String>,
    pub(super) http_listen: Option<String>,
    pub(super) http_origins: Option<String>,
    #[serde(default, deserialize_with = "lenient::boolean")]
    pub(super) metrics_principals: Option<bool>,
    #[serde(default, deserialize_with = "lenient::secret")]
    pub(super) console_password: Option<Secret>,
    pub(super) console_password_file: Option<PathBuf>,
    #[serde(default, deserialize_with = "lenient::peers")]
    pub(super) peers: Option<String>,
    pub(super) advertise: Option<String>,
    #[serde(default, deserialize_with = "lenient::boolean")]
    pub(super) bootstrap: Option<bool>,
    pub(super) rehearse_from: Option<PathBuf>,
    #[serde(default, deserialize_with = "lenient::boolean")]
    pub(super) bootstrap_require_tokens: Option<bool>,
    #[serde(default, deserialize_with = "lenient::boolean")]
    pub(super) join: Option<bool>,
    #[serde(default, deserialize_with = "lenient::number")]
    pub(super) level_max: Option<u32>,
    #[serde(default, deserialize_with = "lenient::number")]
    pub(super) leader_priority: Option<u32>,
    #[serde(default, deserialize_with = "lenient::keyword")]
    pub(super) log_format: Option<LogFormat>,
    pub(super) dapr_store: Option<String>,
    pub(super) dapr_app_id: Option<String>,
    pub(super) secret_file: Option<PathBuf>,
    #[serde(default, deserialize_with = "lenient::keyword")]
    pub(super) plaintext: Option<PlaintextPolicy>,
    pub(super) tls_names: Option<String>,
    pub(super) tls_cert: Option<PathBuf>,
    pub(super) tls_key: Option<PathBuf>,
    pub(super) tls_ca: Option<PathBuf>,
    #[serde(default, deserialize_with = "lenient::boolean")]
    pub(super) insecure: Option<bool>,
    #[serde(default)]
    pub(super) tuning: FileTuning,
    #[serde(default)]
    pub(super) dapr: FileDapr,
    #[serde(default)]
    pub(super) redis: FileRedis,
}

impl File {
    pub(super) fn take_encryption_args(&mut self) -> EncryptionArgs {
        EncryptionArgs {
            secret_file: self.secret_file.take(),
            plaintext: self.plaintext,
            tls_names: self.tls_names.take(),
            tls_cert: self.tls_cert.take(),
            tls_key: self.tls_key.take(),
            tls_ca: self.tls_ca.take(),
            insecure: self.insecure,
        }
    }
}

pub(super) fn read_file(path: &Path) -> Result<String, ConfigError> {
    settings::read_text(path)
        .map_err(|problem| ConfigError::new(format!("config file {}", display_path(path)), problem))
}

pub(super) fn parse_file(text: &str, field: &str) -> Result<File, ConfigError> {
    toml::from_str(text).map_err(|error: toml::de::Error| {
        let misplaced = misplaced_key_hint(error.message());
        if let Some(number) = diagnostics::line_with_secret(text, error.span()) {
            let message = Some(error.message()).filter(|message| message.starts_with("unknown field "));
            let problem = message.unwrap_or("cannot parse the value: put it in single quotes");
            let hint = misplaced.map_or(String::new(), |hint| format!("\n{hint}"));
            let problem = format!("line {number} (not shown, as it may contain a secret): {problem}{hint}");
            return ConfigError::new(field, problem);
        }
        let hint = diagnostics::syntax_hint(text, error.span())
            .or_else(|| diagnostics::key_spelling_hint(error.message()))
            .or(misplaced);
        let hint = hint.map_or(String::new(), |hint| format!("\n{hint}"));
        ConfigError::new(field, format!("{}{hint}", error.to_string().trim_end()))
    })
}

/// Returns a hint if the unknown key in a serde error is valid at the top level. In TOML, a line that is appended to a
/// file belongs to its last table.
fn misplaced_key_hint(message: &str) -> Option<String> {
    let key = diagnostics::quoted_keys(message)?.next()?;
    let at_top_level = toml::from_str::<File>("no-such-key = 0").err()?;
    let is_top_level = diagnostics::quoted_keys(at_top_level.message())?.skip(1).any(|known| known == key);
    is_top_level.then(|| format!("{key} is a top-level setting: move it above the first [table] of the file"))
}

/// Trims whitespace from a name, and adds a warning if the name looks mistyped.
pub(super) fn trim_name(setting: &str, text: String, warnings: &mut Vec<String>) -> String {
    warnings.extend(name_warning(setting, &text));
    settings::trim_whitespace(&text).to_owned()
}
