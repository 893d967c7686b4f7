//! The error type for invalid settings.

use std::fmt;

use leasehold_consensus::OptionsError;

/// An invalid setting and the reason why it was rejected.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ConfigError {
    pub(super) field: String,
    pub(super) problem: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.field, self.problem)
    }
}

impl std::error::Error for ConfigError {}

impl From<OptionsError> for ConfigError {
    fn from(error: OptionsError) -> Self {
        Self::new(error.field, error.problem)
    }
}

impl ConfigError {
    pub(super) fn new(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self { field: field.into(), problem: problem.into() }
    }
}
