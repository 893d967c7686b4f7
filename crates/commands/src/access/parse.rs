//! Lenient parsers for principal names, namespace patterns and roles.

use std::ffi::OsStr;

use clap::builder::{EnumValueParser, PossibleValue, TypedValueParser};
use clap::{Arg, Command, ValueEnum};
use leasehold_client::{AccessEntry, AccessRole};
use leasehold_command_io::args::nearest_by_name;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::sanitize;
use leasehold_platform::settings;

/// The maximum edit distance for a "did you mean" suggestion.
const EDIT_DISTANCE_MAX: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Role {
    /// Inspect and watch locks
    Read,
    /// Also acquire locks
    Use,
    /// Also force-release locks and set limits
    Admin,
}

impl From<Role> for AccessRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Read => Self::Read,
            Role::Use => Self::Use,
            Role::Admin => Self::Admin,
        }
    }
}

/// Parses an enum value, ignoring surrounding quotes and whitespace.
#[derive(Debug, Clone)]
pub(super) struct LenientEnumParser<E: ValueEnum + Clone + Send + Sync + 'static>(EnumValueParser<E>);

pub(super) fn lenient_enum<E: ValueEnum + Clone + Send + Sync + 'static>() -> LenientEnumParser<E> {
    LenientEnumParser(EnumValueParser::new())
}

impl<E: ValueEnum + Clone + Send + Sync + 'static> TypedValueParser for LenientEnumParser<E> {
    type Value = E;

    fn parse_ref(&self, command: &Command, flag: Option<&Arg>, value: &OsStr) -> Result<E, clap::Error> {
        let word = value.to_str().map_or(value, |text| OsStr::new(settings::trim_quotes_and_whitespace(text)));
        self.0.parse_ref(command, flag, word)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        self.0.possible_values()
    }
}

/// Namespace names, or prefixes followed by `*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NamespacePatterns(pub(super) Vec<String>);

/// Parses a comma-separated list of namespace patterns.
pub(super) fn parse_patterns(text: &str) -> Result<NamespacePatterns, String> {
    let list = settings::clean_list(text).map_err(|error| error.to_string())?;
    if list.is_empty() {
        return Err("is empty: specify a namespace, or '*' for all namespaces".to_owned());
    }
    Ok(NamespacePatterns(list.split(',').map(str::to_owned).collect()))
}

/// Parses a principal name, stripping surrounding quotes and whitespace.
pub(super) fn parse_principal(text: &str) -> Result<String, String> {
    let name = settings::clean(text).map_err(|error| error.to_string())?.text;
    if name.is_empty() { Err("is empty: specify the name of a principal".to_owned()) } else { Ok(name) }
}

/// Finds the principal with exactly this name. The error suggests the closest match.
pub(super) fn find_principal(entries: &[AccessEntry], name: &str) -> Result<String, Failure> {
    let names = || entries.iter().map(|entry| entry.name.as_str());
    if names().any(|entries| entries == name) {
        return Ok(name.to_owned());
    }
    // Suggest a name that differs only in case, but do not accept it. It may be a different principal, and revoking
    // that one by mistake would cost it all its locks.
    let nearest = nearest_by_name(&name.to_lowercase(), EDIT_DISTANCE_MAX, names(), |known| known.to_lowercase());
    let advice = match nearest {
        Some(nearest) => format!("did you mean {}?", sanitize(nearest)),
        None => "run `leasehold access ls` to list the principals".to_owned(),
    };
    Err(Failure::new(Exit::Rejected, format!("unknown principal {}: {advice}", sanitize(name))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_patterns_are_cleaned_and_validated() {
        for text in ["billing*,orders", "'billing*, orders'", "\"billing*\",\"orders\"", " billing* ,orders,\n"] {
            assert_eq!(
                parse_patterns(text),
                Ok(NamespacePatterns(vec!["billing*".into(), "orders".into()])),
                "{text:?}"
            );
        }
        for (text, expected) in
            [("", "is empty"), ("''", "is empty"), ("$TEAM", "contains a variable"), ("bil\u{200b}ling", "U+200B")]
        {
            assert!(parse_patterns(text).unwrap_err().contains(expected), "{text:?}");
        }
    }

    #[test]
    fn find_principal_requires_exact_match_and_suggests_nearest() {
        let entry = |name: &str| AccessEntry { name: name.to_owned(), ..Default::default() };
        let known = [entry("Billing"), entry("ORDERS"), entry("orders")];
        let found =
            |input: &str| find_principal(&known, &parse_principal(input).unwrap()).map_err(|failure| failure.message);
        assert_eq!(found("' Billing '").as_deref(), Ok("Billing"));
        assert!(found("billing").unwrap_err().contains("did you mean Billing?"));
        assert_eq!(found("orders").as_deref(), Ok("orders"));
        assert!(found("Orders").unwrap_err().contains("did you mean"), "ambiguous");
        assert!(found("biling").unwrap_err().contains("did you mean Billing?"));
        assert!(found("warehouse").unwrap_err().contains("access ls"));
    }
}
