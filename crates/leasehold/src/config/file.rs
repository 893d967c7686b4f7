//! Reads and parses the config file.

use std::path::Path;

use leasehold_platform::settings::{self, display_path};

use super::raw::RawSettings;
use super::{ConfigError, diagnostics};
use crate::command_line::name_warning;

pub(super) fn read_file(path: &Path) -> Result<String, ConfigError> {
    settings::read_text(path)
        .map_err(|problem| ConfigError::new(format!("config file {}", display_path(path)), problem))
}

pub(super) fn parse_file(text: &str, field: &str) -> Result<RawSettings, ConfigError> {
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
    let at_top_level = toml::from_str::<RawSettings>("no-such-key = 0").err()?;
    let is_top_level = diagnostics::quoted_keys(at_top_level.message())?.skip(1).any(|known| known == key);
    is_top_level.then(|| format!("{key} is a top-level setting: move it above the first [table] of the file"))
}

/// Trims whitespace from a name, and adds a warning if the name looks mistyped.
pub(super) fn trim_name(setting: &str, text: String, warnings: &mut Vec<String>) -> String {
    warnings.extend(name_warning(setting, &text));
    settings::trim_whitespace(&text).to_owned()
}
