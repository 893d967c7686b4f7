//! The command line of `serve`, and its precedence over the config file.

use std::fmt;

use clap::{ArgMatches, Args, Command, FromArgMatches};

use super::ConfigError;
use super::raw::RawSettings;
use crate::command_line::SettingSources;

/// The flags and variables of `serve`. [`RawSettings`] declares them.
pub(crate) struct ServeArgs {
    /// The values of the flags and variables, without those of the config file.
    pub(crate) flags: RawSettings,
    /// The same values, in the form in which clap can apply them to the config file's.
    matches: ArgMatches,
    pub(crate) sources: SettingSources,
}

impl ServeArgs {
    /// Replaces each setting of the config file that a flag or a variable sets.
    pub(super) fn override_file(&self, file: &mut RawSettings) -> Result<(), ConfigError> {
        // These are two forms of one setting, so either form overrides both.
        if self.flags.console_password.is_some() || self.flags.console_password_file.is_some() {
            file.console_password = None;
            file.console_password_file = None;
        }
        file.update_from_arg_matches(&self.matches).map_err(|error| ConfigError::new("flags", error.to_string()))
    }
}

impl Args for ServeArgs {
    fn augment_args(command: Command) -> Command {
        RawSettings::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        RawSettings::augment_args_for_update(command)
    }
}

impl FromArgMatches for ServeArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let flags = RawSettings::from_arg_matches(matches)?;
        Ok(Self { flags, matches: matches.clone(), sources: SettingSources::default() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl fmt::Debug for ServeArgs {
    /// Omits `matches`, which would show the console password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServeArgs").field("flags", &self.flags).field("sources", &self.sources).finish_non_exhaustive()
    }
}
