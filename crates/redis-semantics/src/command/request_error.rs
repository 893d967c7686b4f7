//! Why a request is not a command.

use super::table::CommandSpec;
use crate::{Reply, operation::ArgumentError};

/// The error of [`crate::parse`]. It converts into the reply for the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestError {
    /// Leasehold does not have the command. The reply quotes its arguments.
    UnknownCommand(Reply),
    /// Redis would accept these arguments, but Leasehold does not. The text quotes none of them.
    UnsupportedOption(String),
    /// Any other error.
    Invalid(Reply),
}

impl RequestError {
    /// Returns whether a supported command on keys has arguments that Redis rejects too.
    #[must_use]
    pub fn is_invalid_key_command(&self, name: &[u8]) -> bool {
        matches!(self, Self::Invalid(_)) && CommandSpec::find(name).is_some_and(|spec| spec.has_keys())
    }
}

impl From<ArgumentError> for RequestError {
    fn from(error: ArgumentError) -> Self {
        match error {
            ArgumentError::Invalid(text) => Self::Invalid(Reply::err(text)),
            ArgumentError::Unsupported(text) => Self::UnsupportedOption(text),
        }
    }
}

impl From<Reply> for RequestError {
    fn from(reply: Reply) -> Self {
        Self::Invalid(reply)
    }
}

impl From<RequestError> for Reply {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::UnknownCommand(reply) | RequestError::Invalid(reply) => reply,
            RequestError::UnsupportedOption(text) => Self::unsupported(text),
        }
    }
}
