//! The small Lua scripts that lock libraries send.
//!
//! A small interpreter runs each script. Its Redis calls read the keys' entries and write to the [`Keyspace`]. At the
//! end, all writes are combined into one effect, or the script is rejected and nothing changes.
//!
//! Two alternatives were ruled out:
//!
//! - **A Lua library** would run more scripts, but could not determine what a script means for the locks, or bound its
//!   depth.
//! - **Recognizing scripts by checksum** would break with every client release.

mod ast;
mod interpreter;
mod lexer;
mod number;
mod parser;
mod preloaded;
mod value;

use std::{collections::HashMap, fmt, sync::Arc};

use bytes::Bytes;
use sha1::Digest;

pub use self::interpreter::Budget;
use self::interpreter::RunOutcome;
use self::{ast::Function, interpreter::Invocation, lexer::ParseError};
use crate::{CommandRejection, Entry, Environment, Evaluation, keyspace::Keyspace, request::hex_digit_value};

/// The SHA-1 of a script's body, which identifies the script. Displayed as 40 lowercase hex digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Sha1(pub [u8; 20]);

impl Sha1 {
    /// Parses 40 hex digits, ignoring case.
    #[must_use]
    pub fn from_hex(digits: &[u8]) -> Option<Self> {
        let mut bytes = [0; 20];
        if digits.len() != 2 * bytes.len() {
            return None;
        }
        for (byte, digits) in bytes.iter_mut().zip(digits.as_chunks::<2>().0) {
            *byte = hex_digit_value(digits[0])? * 16 + hex_digit_value(digits[1])?;
        }
        Some(Self(bytes))
    }
}

impl fmt::Display for Sha1 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Returns the SHA-1 of a script body.
#[must_use]
pub fn sha1(body: &[u8]) -> Sha1 {
    Sha1(sha1::Sha1::digest(body).into())
}

/// A parsed script. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Script {
    sha1: Sha1,
    main: Arc<Function>,
}

impl Script {
    /// The maximum size of a script body.
    pub const BYTES_MAX: usize = 16 * 1024;

    /// Parses a script body. Anything outside the supported Lua subset is rejected with an error that names the SHA-1,
    /// the line and the offending token.
    pub fn parse(body: &[u8]) -> Result<Self, CommandRejection> {
        let sha1 = sha1(body);
        if body.len() > Self::BYTES_MAX {
            let message = format!("script {sha1} exceeds the size limit of {} bytes", Self::BYTES_MAX);
            return Err(CommandRejection::new("script_length", message));
        }
        let main = parser::parse(body).map_err(|ParseError { line, message, literal }| {
            unsupported_error(sha1, line, message).quoting(&literal)
        })?;
        Ok(Self { sha1, main: Arc::new(main) })
    }

    /// Returns the SHA-1 that identifies the script.
    #[must_use]
    pub fn sha1(&self) -> Sha1 {
        self.sha1
    }

    /// Runs the script against the given key states, with limits on steps, memory and depth. `entries` must be in the
    /// order of `keys`, and duplicate keys must have equal entries.
    ///
    /// # Panics
    /// If the number of entries differs from the number of keys.
    pub fn evaluate(&self, keys: &[Bytes], args: &[Bytes], entries: &[Entry]) -> Result<Evaluation, CommandRejection> {
        self.evaluate_in(keys, args, entries, Environment::default())
    }

    /// Like [`Self::evaluate`], but with an explicit environment.
    pub fn evaluate_in(
        &self,
        keys: &[Bytes],
        args: &[Bytes],
        entries: &[Entry],
        environment: Environment,
    ) -> Result<Evaluation, CommandRejection> {
        assert_eq!(entries.len(), keys.len(), "one entry for each key");
        interpreter::run(Invocation { sha1: self.sha1, main: &self.main, keys, args }, entries, environment)
    }

    /// Runs the script as part of a transaction, on keys that earlier commands may have changed.
    pub(crate) fn run_in_keyspace<'a>(
        &self,
        keyspace: Keyspace<'a>,
        key_indices: HashMap<Bytes, usize>,
        keys: &[Bytes],
        args: &[Bytes],
        budget: Budget,
    ) -> Result<RunOutcome<'a>, CommandRejection> {
        let invocation = Invocation { sha1: self.sha1, main: &self.main, keys, args };
        interpreter::run_in_keyspace(keyspace, key_indices, invocation, budget)
    }
}

fn unsupported_error(sha1: Sha1, line: u32, message: impl fmt::Display) -> CommandRejection {
    let message = format!("script {sha1} is not supported: line {line}: {message}");
    CommandRejection::new("not_understood", message)
}

#[cfg(test)]
mod tests;
