//! Parses the command line and the environment variables that correspond to flags.
//!
//! A variable must mean the same whether a shell or `docker run --env-file` has set it, so its value is cleaned first
//! ([`settings`]), and then passed to clap as the flag's default. An explicit flag therefore still overrides the
//! variable. An empty variable counts as unset. An invalid value is an error only if the subcommand has the
//! corresponding flag, and the error names the variable.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::builder::Resettable;
use clap::error::{ContextKind, ContextValue};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches, Id};
use leasehold_command_io::args::{nearest_by_name, parse_duration};
use leasehold_command_io::exit::{self, Failure};
use leasehold_platform::settings::{self, CleanedText, RemovedChars, VERBATIM_SUFFIX};

use crate::cli::{Cli, CliCommand, command_for, command_with_sections};

/// Variables that hold names. Any text is a valid name, so surrounding quotes or whitespace might be intentional, and
/// stripping them produces a warning.
const NAME_VARIABLES: [&str; 3] = ["LEASEHOLD_NAMESPACE", "LEASEHOLD_DAPR_STORE", "LEASEHOLD_DAPR_APP_ID"];
/// Variables that hold comma-separated lists.
const LIST_VARIABLES: [&str; 4] =
    ["LEASEHOLD_ENDPOINTS", "LEASEHOLD_HTTP_ORIGINS", "LEASEHOLD_PEERS", "LEASEHOLD_TLS_NAMES"];

/// Variables that hold passwords. Any character is allowed, and errors never include the value.
const SECRET_VARIABLES: [&str; 1] = ["LEASEHOLD_CONSOLE_PASSWORD"];

const VARIABLE_PREFIX: &str = "LEASEHOLD_";
/// Variables that have no flag: the log filter, those that `lock` sets for its command, and the binary path used by the
/// scripts in `deploy`.
const VARIABLES_WITHOUT_FLAG: [&str; 9] =
    ["LOG", "LOCK", "LEASE", "TOKEN", "TOKENS", "ENCLOSING_TOKENS", "SLOT", "SLOTS", "BIN"];

/// Returns the value of an environment variable.
type Lookup<'a> = &'a dyn Fn(&str) -> Option<OsString>;

/// The parsed subcommand, and any warnings from parsing.
#[derive(Debug)]
pub(crate) struct CommandLine {
    pub(crate) subcommand: CliCommand,
    /// Empty for `serve`, whose warnings are stored in its arguments so that the node can log them.
    pub(crate) warnings: Vec<String>,
}

/// The reason why parsing did not yield a subcommand to run.
#[derive(Debug)]
pub(crate) enum CommandLineError {
    /// A usage error, or a request for help.
    Clap(clap::Error),
    Variable(Failure),
}

/// Records whether each node setting came from a flag or an environment variable. Keys are clap ids, such as
/// `data_dir`.
#[derive(Debug, Default)]
pub(crate) struct SettingSources {
    flags: BTreeSet<String>,
    variables: BTreeMap<String, (String, OsString)>,
    /// Warnings for the node to log.
    pub(crate) warnings: Vec<String>,
}

impl SettingSources {
    /// Returns the name of the environment variable that supplied `setting`, if any.
    pub(crate) fn variable_name(&self, setting: &str) -> Option<&str> {
        self.variables.get(&setting.replace('-', "_")).map(|(name, _)| name.as_str())
    }

    /// Returns the value of the variable that supplied `setting`, before quotes and whitespace were stripped.
    pub(crate) fn raw_value(&self, setting: &str) -> Option<&OsStr> {
        self.variables.get(&setting.replace('-', "_")).map(|(_, raw)| raw.as_os_str())
    }

    pub(crate) fn is_set_by_flag(&self, setting: &str) -> bool {
        self.flags.contains(&setting.replace('-', "_"))
    }
}

/// An environment variable that is set and corresponds to a flag of some subcommand.
#[derive(Debug)]
struct EnvVariable {
    name: String,
    flag: String,
    raw_value: OsString,
    /// The value for the flag, `None` if the variable is empty, or the reason why it is invalid.
    value: Result<Option<CleanedValue>, String>,
}

#[derive(Debug)]
struct CleanedValue {
    text: OsString,
    removed_chars: Option<RemovedChars>,
}

/// Parses the arguments and the environment of this process.
pub(crate) fn parse() -> Result<CommandLine, CommandLineError> {
    let words: Vec<OsString> = std::env::args_os().collect();
    let command = command_for(&words);
    let own_variables = known_variables(&command);
    let mut line = parse_from(command, words, &|name| std::env::var_os(name))?;
    match &mut line.subcommand {
        // The process that has started these has already warned.
        CliCommand::Reaper(_) | CliCommand::Launch(_) => {}
        CliCommand::Serve(args) => {
            args.sources.warnings.extend(unknown_variable_warnings(&own_variables, args.flags.check));
        }
        _ => line.warnings.extend(unknown_variable_warnings(&own_variables, false)),
    }
    Ok(line)
}

/// Returns a warning for each variable that is unknown but closely resembles a known one. Other unknown variables may
/// belong to a client library or to Kubernetes, so they are reported only if `reports_all` is set. Builds the whole CLI
/// definition only for a variable that is not among `own_variables`.
fn unknown_variable_warnings(own_variables: &BTreeSet<String>, reports_all: bool) -> Vec<String> {
    let known = LazyCell::new(|| known_variables(&Cli::command()));
    let warning = |name: String| {
        let upper = name.to_uppercase().replace('-', "_");
        let is_candidate = upper.starts_with(VARIABLE_PREFIX) && !upper.ends_with(VERBATIM_SUFFIX);
        if !is_candidate || own_variables.contains(&name) || known.contains(&name) {
            return None;
        }
        let advice = match nearest_by_name(&upper, 2, known.iter(), ToString::to_string) {
            Some(suggestion) => format!("did you mean {suggestion}?"),
            None if reports_all => "remove it, unless another program reads it".to_owned(),
            None => return None,
        };
        Some(format!("ignoring unknown variable {name}: {advice}"))
    };
    std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()).filter_map(warning).collect()
}

fn known_variables(command: &Command) -> BTreeSet<String> {
    let mut known = VARIABLES_WITHOUT_FLAG.iter().map(|name| VARIABLE_PREFIX.to_owned() + name).collect();
    collect_variables(command, &mut known);
    known
}

fn collect_variables(command: &Command, known: &mut BTreeSet<String>) {
    known.extend(command.get_arguments().filter_map(|flag| flag.get_env()?.to_str().map(str::to_owned)));
    command.get_subcommands().for_each(|subcommand| collect_variables(subcommand, known));
}

/// Removes empty `--namespace` flags, which scripts produce from an unset variable, so that the namespace falls back to
/// the environment or the default. The exceptions are `limits` and `access`: they change a namespace's settings, so the
/// empty flag is left in place to be rejected.
fn without_empty_namespace(line: Vec<OsString>) -> Vec<OsString> {
    if line.get(1).is_some_and(|subcommand| subcommand == "limits" || subcommand == "access") {
        return line;
    }
    let mut kept: Vec<OsString> = Vec::with_capacity(line.len());
    let mut rest = line.into_iter();
    while let Some(word) = rest.next() {
        let is_empty =
            |value: &OsString| value.to_str().is_some_and(|value| settings::trim_whitespace(value).is_empty());
        if word == "--" {
            kept.push(word);
            break;
        } else if word == "--namespace" {
            match rest.next() {
                Some(value) if is_empty(&value) => {}
                value => kept.extend(std::iter::once(word).chain(value)),
            }
        } else if word != "--namespace=" {
            kept.push(word);
        }
    }
    kept.extend(rest);
    kept
}

/// Suggests the commands that have an unknown subcommand's name elsewhere. clap would suggest one with a similar
/// spelling, such as `cluster remove` for `cluster restore`.
fn suggest_full_command(mut error: clap::Error, root: &Command, line: &[OsString]) -> clap::Error {
    let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand) else { return error };
    // Within a group, another group's command is unlikely to be meant: `access remove` is not `cluster remove`.
    let is_top_level = line.get(1).is_some_and(|word| word == name.as_str());
    let mut commands = Vec::new();
    for group in root.get_subcommands().filter(|group| !group.is_hide_set()) {
        if group.get_name() == name {
            commands.push(format!("leasehold {name}"));
        } else if is_top_level && group.find_subcommand(name).is_some_and(|command| !command.is_hide_set()) {
            commands.push(format!("leasehold {} {name}", group.get_name()));
        }
    }
    if name == "restore" {
        commands.push("leasehold cluster init --from".to_owned());
    }
    if !commands.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(commands));
    }
    error
}

fn parse_from(command: Command, line: Vec<OsString>, lookup: Lookup<'_>) -> Result<CommandLine, CommandLineError> {
    let line = without_empty_namespace(line);
    let mut variables = Vec::new();
    let mut command = apply_env_defaults(command, &line, lookup, &mut variables);
    let mut matches = match command.try_get_matches_from_mut(&line) {
        Ok(matches) => matches,
        Err(error) if error.use_stderr() => {
            return Err(CommandLineError::Clap(suggest_full_command(error, &command, &line)));
        }
        // Parse again with the whole definition, which has the help texts. It lacks the defaults taken from the
        // environment, so the help does not show the variables' values as defaults.
        Err(help) => {
            return Err(CommandLineError::Clap(
                command_with_sections().try_get_matches_from(line).err().unwrap_or(help),
            ));
        }
    };
    let (mut sources, mut warnings) = collect_setting_sources(&command, &matches, &variables)?;
    let cli =
        Cli::from_arg_matches_mut(&mut matches).map_err(|error| CommandLineError::Clap(error.format(&mut command)))?;
    let mut subcommand = cli.subcommand;
    if let CliCommand::Serve(args) = &mut subcommand {
        sources.warnings = std::mem::take(&mut warnings);
        args.sources = sources;
    }
    Ok(CommandLine { subcommand, warnings })
}

/// Sets each flag's default to the value of its environment variable, and collects the variables that are set.
/// Skips the subcommands that `line` does not name, because validating a variable can read a file.
fn apply_env_defaults(
    command: Command,
    line: &[OsString],
    lookup: Lookup<'_>,
    variables: &mut Vec<EnvVariable>,
) -> Command {
    let command = command.mut_args(|flag| {
        let Some(name) = flag.get_env().and_then(OsStr::to_str).map(str::to_owned) else { return flag };
        let id = flag.get_id().to_string();
        let flag = flag.env(None);
        let Some(raw_value) = lookup(&name) else { return flag };
        let value = parse_variable(&flag, &name, &raw_value, lookup);
        if matches!(value, Ok(None)) {
            return flag;
        }
        let text = value.as_ref().ok().and_then(Option::as_ref).map(|value| value.text.clone());
        variables.push(EnvVariable { name, flag: id, raw_value, value });
        match text {
            // clap requires defaults to be `'static`.
            Some(text) => flag.default_value(&*Box::leak(text.into_boxed_os_str())),
            None => flag,
        }
    });
    command.mut_subcommands(|subcommand| {
        let is_named =
            subcommand.get_all_aliases().chain([subcommand.get_name()]).any(|name| line.contains(&name.into()));
        if is_named { apply_env_defaults(subcommand, line, lookup, variables) } else { subcommand }
    })
}

fn takes_path(flag: &Arg) -> bool {
    matches!(flag.get_value_names(), Some([name]) if name == "FILE" || name == "DIR")
}

fn parse_variable(flag: &Arg, name: &str, raw: &OsString, lookup: Lookup<'_>) -> Result<Option<CleanedValue>, String> {
    let cleaned = match raw.to_str() {
        // Paths need not be UTF-8.
        None => Some(CleanedValue { text: raw.clone(), removed_chars: None }),
        Some(text) if SECRET_VARIABLES.contains(&name) => {
            let is_empty = settings::trim_quotes_and_whitespace(text).is_empty();
            (!is_empty).then(|| CleanedValue { text: raw.clone(), removed_chars: None })
        }
        Some(text) if LIST_VARIABLES.contains(&name) => {
            let list = settings::clean_list(text).map_err(|flaw| flaw.to_string())?;
            Some(list)
                .filter(|list| !list.is_empty())
                .map(|list| CleanedValue { text: list.into(), removed_chars: None })
        }
        Some(_) => {
            let verbatim = lookup(&(name.to_owned() + VERBATIM_SUFFIX));
            match settings::clean_env_value(raw, verbatim.as_ref()) {
                // Unusual characters are allowed in a path: a wrong one fails when it is opened.
                Err(_) if takes_path(flag) => Some(CleanedValue { text: raw.clone(), removed_chars: None }),
                Err(flaw) => return Err(flaw.to_string()),
                Ok(cleaned) => cleaned.map(|CleanedText { text, removed: removed_chars }| CleanedValue {
                    text: text.into(),
                    removed_chars,
                }),
            }
        }
    };
    // A pipe can be read only once, which clap does when it uses the default.
    let is_pipe = |path: &Path| takes_path(flag) && path.exists() && !path.is_file();
    if let Some(value) = cleaned.as_ref().filter(|value| !is_pipe(value.text.as_ref())) {
        let mut argument = OsString::from(format!("--{}=", flag.get_long().unwrap_or_default()));
        argument.push(&value.text);
        // clap does not validate defaults, so first parse the value with a command that has only this flag.
        let lone_flag = flag.clone().requires(Resettable::<Id>::Reset).conflicts_with(Resettable::<Id>::Reset);
        let flag_parser = Command::new("flag").no_binary_name(true).arg(lone_flag);
        flag_parser.try_get_matches_from([argument]).map_err(|error| {
            let message = error.to_string();
            let message = message.split("\n\n").next().unwrap_or_default();
            message.strip_prefix("error: ").unwrap_or(message).to_owned()
        })?;
    }
    Ok(cleaned)
}

/// Determines which flags and variables supplied the subcommand's arguments, and collects warnings about their values.
fn collect_setting_sources(
    command: &Command,
    matches: &ArgMatches,
    variables: &[EnvVariable],
) -> Result<(SettingSources, Vec<String>), CommandLineError> {
    let (mut command, mut matches) = (command, matches);
    while let Some((name, inner)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        (command, matches) = (subcommand, inner);
    }
    let is_explicit = |id: &String| matches.value_source(id) == Some(ValueSource::CommandLine);
    let explicit_flags: BTreeSet<String> = matches.ids().map(ToString::to_string).filter(is_explicit).collect();
    let (mut sources, mut warnings) = (SettingSources::default(), Vec::new());
    let flags = command.get_arguments().map(|flag| flag.get_id().as_str());
    for flag in flags.filter(|flag| !explicit_flags.contains(*flag)) {
        let Some(variable) = variables.iter().find(|variable| variable.flag == flag) else { continue };
        match &variable.value {
            Err(problem) => {
                return Err(CommandLineError::Variable(Failure::usage(format!("{}: {problem}", variable.name))));
            }
            Ok(None) => continue,
            Ok(Some(value)) => warnings.extend(variable_warning(&variable.name, value)),
        }
        // Omit secrets, because the arguments may be logged.
        let raw = if SECRET_VARIABLES.contains(&variable.name.as_str()) {
            OsString::new()
        } else {
            variable.raw_value.clone()
        };
        sources.variables.insert(flag.to_owned(), (variable.name.clone(), raw));
    }
    if explicit_flags.contains("output")
        && matches.get_raw("output").and_then(Iterator::last).is_some_and(|format| format.eq_ignore_ascii_case("json"))
    {
        exit::enable_json_errors();
    }
    if explicit_flags.contains("namespace")
        && let Some(name) = matches.get_raw("namespace").and_then(Iterator::last).and_then(OsStr::to_str)
    {
        warnings.extend(name_warning("--namespace", name));
    }
    if explicit_flags.contains("names") {
        let names: Vec<&str> = matches.get_raw("names").into_iter().flatten().filter_map(OsStr::to_str).collect();
        warnings.extend(names.iter().copied().filter_map(lock_name_warning));
        let is_duration = |name: &str| name.starts_with(|c: char| c.is_ascii_digit()) && parse_duration(name).is_ok();
        let ttl = names.iter().skip(1).find(|name| is_duration(name));
        warnings
            .extend(ttl.map(|ttl| format!("{ttl} is treated as another lock name: to set the TTL, use --ttl {ttl}")));
    }
    sources.flags = explicit_flags;
    Ok((sources, warnings))
}

fn variable_warning(variable: &str, value: &CleanedValue) -> Option<String> {
    if !NAME_VARIABLES.contains(&variable) {
        return None;
    }
    match value.removed_chars {
        Some(removed) => Some(format!(
            "{variable}: ignoring the surrounding {removed} and using {:?}: remove the {removed}",
            value.text
        )),
        None => name_warning(variable, value.text.to_str()?),
    }
}

/// Returns a warning if a lock name has surrounding quotes or whitespace, or contains a deceptive character. Another
/// host may pass the same text through a shell, which strips the quotes and whitespace, and so use a different lock.
fn lock_name_warning(name: &str) -> Option<String> {
    let surrounding = match settings::trim_whitespace(name) {
        inside if settings::is_quoted(inside) => "quotes",
        inside if inside != name => "spaces",
        _ => {
            let character = settings::find_confusable_char(name)?;
            return Some(format!(
                "lock name {} contains the character U+{:04X}: the same name without that character refers to a \
                 different lock",
                settings::escape_confusables(name),
                u32::from(character)
            ));
        }
    };
    Some(format!("the {surrounding} around {name:?} are part of the lock name: remove them if that is not intended"))
}

/// Returns a warning if a name has surrounding quotes or whitespace, or contains a deceptive character. Quotes are kept
/// because they may be intentional: the shell or the TOML parser has already removed its own.
pub(crate) fn name_warning(setting: &str, raw: &str) -> Option<String> {
    let name = settings::trim_whitespace(raw);
    if settings::is_quoted(name) {
        Some(format!("{setting}: the quotes are part of the name {name}: remove them if that is not intended"))
    } else if name != raw {
        Some(format!("{setting}: ignoring the surrounding spaces and using {name:?}"))
    } else {
        let character = settings::find_confusable_char(name)?;
        Some(format!(
            "{setting}: {name:?} contains the character U+{:04X}: it does not match the same name without that \
             character",
            u32::from(character)
        ))
    }
}

#[cfg(test)]
#[path = "command_line_tests.rs"]
pub(crate) mod tests;
