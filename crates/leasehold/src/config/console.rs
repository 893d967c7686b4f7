//! The console password, which authenticates operators over HTTP.

use std::path::Path;

use leasehold_platform::settings::{Secret, display_path};

use super::ConfigError;

const PASSWORD_FIELD: &str = "console-password";
const PASSWORD_FILE_FIELD: &str = "console-password-file";
pub(crate) const PASSWORD_FLAG_WARNING: &str = "--console-password is visible to other users of this machine in `ps`: set \
    console-password-file or LEASEHOLD_CONSOLE_PASSWORD instead";

/// Returns the password, which may be set inline or in a file, but not both.
pub(super) fn read_password(password: Option<Secret>, file: Option<&Path>) -> Result<Option<Secret>, ConfigError> {
    match (password, file) {
        (password, None) => Ok(password),
        (Some(_), Some(_)) => {
            Err(ConfigError::new(PASSWORD_FILE_FIELD, format!("conflicts with {PASSWORD_FIELD}: set only one of them")))
        }
        (None, Some(path)) => {
            let failed = |problem| ConfigError::new(PASSWORD_FILE_FIELD, format!("{} {problem}", display_path(path)));
            Secret::read(path).map(Some).map_err(failed)
        }
    }
}

/// Rejects a password that cannot be sent in an HTTP header.
pub(super) fn validate_password(
    password: Option<Secret>,
    warnings: &mut Vec<String>,
) -> Result<Option<Secret>, ConfigError> {
    let Some(secret) = &password else { return Ok(None) };
    let text = secret.cleaned.as_ref().unwrap_or(&secret.raw);
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        let problem = "must be one or more printable ASCII characters, without spaces";
        return Err(ConfigError::new(PASSWORD_FIELD, problem));
    }
    warnings.extend(secret.likely_mistake().map(|warning| format!("{PASSWORD_FIELD}: {warning}")));
    Ok(password)
}
