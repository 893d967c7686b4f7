//! The password for operators that come over HTTP.

use std::path::PathBuf;

use leasehold_platform::settings::{Secret, shown_path};

use super::ConfigError;

const FIELD: &str = "console-password";
const FILE_FIELD: &str = "console-password-file";
/// The warning about a password on the command line.
pub(crate) const PASSWORD_IN_FLAG: &str = "--console-password is visible to other users of this machine in `ps`: set \
    console-password-file or LEASEHOLD_CONSOLE_PASSWORD instead";

/// The password that one source of settings gives, directly or as a file.
pub(super) fn read(password: Option<Secret>, file: Option<PathBuf>) -> Result<Option<Secret>, ConfigError> {
    match (password, file) {
        (password, None) => Ok(password),
        (Some(_), Some(_)) => {
            Err(ConfigError::new(FILE_FIELD, format!("conflicts with {FIELD}: set only one of them")))
        }
        (None, Some(path)) => {
            let failed = |problem| ConfigError::new(FILE_FIELD, format!("{} {problem}", shown_path(&path)));
            Secret::read(&path).map(Some).map_err(failed)
        }
    }
}

/// Refuses a password that no header can carry.
pub(super) fn password(password: Option<Secret>, remarks: &mut Vec<String>) -> Result<Option<Secret>, ConfigError> {
    let Some(secret) = &password else { return Ok(None) };
    let text = secret.meant.as_ref().unwrap_or(&secret.as_written);
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        let problem = "must be one or more printable ASCII characters, without spaces";
        return Err(ConfigError::new(FIELD, problem));
    }
    remarks.extend(secret.remark().map(|remark| format!("{FIELD}: {remark}")));
    Ok(password)
}
