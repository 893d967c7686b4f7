//! Reads the command line, and the environment variables that stand in for flags.
//!
//! clap would take the text of a variable as it is. So this module cleans the text first ([`settings`]) and gives it to
//! clap as the default of the flag. A flag on the command line wins over a default, as it wins over a variable. An
//! empty variable counts as not set. A variable with a wrong value is an error only if the verb has its flag; the error
//! names the variable.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};

use clap::builder::Resettable;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, CommandFactory, FromArgMatches, Id};
use leasehold_cli::args::duration;
use leasehold_cli::exit::{self, Failure};
use leasehold_platform::settings::{self, Cleaned, Removed, VERBATIM};

use crate::cli::{Cli, Verb};

/// Variables that take any text. No error can tell the user that quotes or blanks around it were removed, so a remark
/// does.
const NAMES: [&str; 2] = ["LEASEHOLD_NAMESPACE", "LEASEHOLD_DAPR_STORE"];
/// Variables that are lists with commas.
const LISTS: [&str; 4] = ["LEASEHOLD_ENDPOINTS", "LEASEHOLD_HTTP_ORIGINS", "LEASEHOLD_PEERS", "LEASEHOLD_TLS_NAMES"];

/// Variables that are paths. A path may have odd characters in it. If it is wrong, opening it fails.
const PATHS: [&str; 9] = [
    "LEASEHOLD_CONFIG",
    "LEASEHOLD_CONSOLE_PASSWORD_FILE",
    "LEASEHOLD_DATA_DIR",
    "LEASEHOLD_RESTORE",
    "LEASEHOLD_SECRET_FILE",
    "LEASEHOLD_TLS_CERT",
    "LEASEHOLD_TLS_KEY",
    "LEASEHOLD_TLS_CA",
    "LEASEHOLD_TOKEN_FILE",
];

/// Variables that are passwords. They may have any characters in them, and no error shows them.
const SECRETS: [&str; 1] = ["LEASEHOLD_CONSOLE_PASSWORD"];

/// Variables that were renamed, with their former names. The former name counts if the new one is not set.
const RENAMED: [(&str, &str); 1] = [("LEASEHOLD_GRACE_PERIOD", "LEASEHOLD_QUIET")];

const PREFIX: &str = "LEASEHOLD_";
/// Variables without a flag: the filter of the log, those that `lock` sets for its command, and the one that names the
/// program to the scripts in `deploy`.
const OTHER_VARIABLES: [&str; 6] = ["LOG", "LOCK", "LEASE", "TOKEN", "TOKENS", "BIN"];

/// The verb, and remarks for the user on how the command line was read.
#[derive(Debug)]
pub(crate) struct CommandLine {
    pub(crate) verb: Verb,
    /// Remarks on the settings of a node are in its arguments instead.
    pub(crate) remarks: Vec<String>,
}

/// Why no verb is run.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// An error in the command line, or a help text that was asked for.
    Line(clap::Error),
    Variable(Failure),
}

/// Where each setting of a node comes from: a flag or a variable. Names are those of clap, such as `data_dir`.
#[derive(Debug, Default)]
pub(crate) struct Given {
    flags: BTreeSet<String>,
    variables: BTreeMap<String, (String, OsString)>,
    /// Remarks that the node logs.
    pub(crate) remarks: Vec<String>,
}

impl Given {
    /// The variable that a setting comes from.
    pub(crate) fn variable(&self, setting: &str) -> Option<&str> {
        self.variables.get(&setting.replace('-', "_")).map(|(name, _)| name.as_str())
    }

    /// The text of that variable as it was set, with quotes and blanks.
    pub(crate) fn raw(&self, setting: &str) -> Option<&OsStr> {
        self.variables.get(&setting.replace('-', "_")).map(|(_, raw)| raw.as_os_str())
    }

    pub(crate) fn by_flag(&self, setting: &str) -> bool {
        self.flags.contains(&setting.replace('-', "_"))
    }
}

/// A variable that is set and that stands in for a flag of some verb.
#[derive(Debug)]
struct Variable {
    name: String,
    flag: String,
    raw: OsString,
    /// The value for the flag, if there is one. The error says why the variable cannot be used.
    meaning: Result<Option<Meaning>, String>,
}

#[derive(Debug)]
struct Meaning {
    text: OsString,
    removed: Option<Removed>,
}

/// Reads the command line and the environment of this process.
pub(crate) fn read() -> Result<CommandLine, Refusal> {
    let mut line = read_from(std::env::args_os().collect(), &|name| std::env::var_os(name))?;
    let set = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let misspelt = set.filter_map(|name| misspelt(&name));
    match &mut line.verb {
        Verb::Serve(args) => args.given.remarks.extend(misspelt),
        _ => line.remarks.extend(misspelt),
    }
    Ok(line)
}

/// A remark on a variable that is not read, but has nearly the name of one that is.
fn misspelt(name: &str) -> Option<String> {
    let upper = name.to_uppercase().replace('-', "_");
    if !upper.starts_with(PREFIX) || upper.ends_with(VERBATIM) {
        return None;
    }
    let mut known: BTreeSet<String> = OTHER_VARIABLES.iter().map(|name| PREFIX.to_owned() + name).collect();
    known.extend(RENAMED.map(|(_, former)| former.to_owned()));
    collect_variables(&Cli::command(), &mut known);
    if known.contains(name) {
        return None;
    }
    let near = known.iter().filter(|known| strsim::damerau_levenshtein(known, &upper) <= 2);
    let right = near.min_by_key(|known| strsim::damerau_levenshtein(known, &upper))?;
    Some(format!("ignoring unknown variable {name}: did you mean {right}?"))
}

fn collect_variables(command: &Command, known: &mut BTreeSet<String>) {
    known.extend(command.get_arguments().filter_map(|flag| flag.get_env()?.to_str().map(str::to_owned)));
    command.get_subcommands().for_each(|verb| collect_variables(verb, known));
}

/// Removes empty `--namespace` flags. They come from scripts with an unset variable, and mean the environment's
/// namespace or the default. Only `limits` and `access` refuse them, because they change something for a namespace.
fn without_empty_namespace(line: Vec<OsString>) -> Vec<OsString> {
    if line.get(1).is_some_and(|verb| verb == "limits" || verb == "access") {
        return line;
    }
    let mut kept: Vec<OsString> = Vec::with_capacity(line.len());
    let mut rest = line.into_iter();
    while let Some(word) = rest.next() {
        let is_empty = |value: &OsString| value.to_str().is_some_and(|value| settings::trimmed(value).is_empty());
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

fn read_from(line: Vec<OsString>, lookup: &dyn Fn(&str) -> Option<OsString>) -> Result<CommandLine, Refusal> {
    let line = without_empty_namespace(line);
    let mut variables = Vec::new();
    let mut command = put_in(Cli::command(), lookup, &mut variables);
    let mut matches = match command.try_get_matches_from_mut(&line) {
        Ok(matches) => matches,
        Err(error) if error.use_stderr() => return Err(Refusal::Line(error)),
        // Help shows the variables as they are set, not as defaults.
        Err(help) => return Err(Refusal::Line(Cli::command().try_get_matches_from(line).err().unwrap_or(help))),
    };
    let (mut given, mut remarks) = what_was_given(&command, &matches, &variables)?;
    let cli = Cli::from_arg_matches_mut(&mut matches).map_err(|error| Refusal::Line(error.format(&mut command)))?;
    let mut verb = cli.verb;
    if let Verb::Serve(args) = &mut verb {
        given.remarks = std::mem::take(&mut remarks);
        args.given = given;
    }
    Ok(CommandLine { verb, remarks })
}

/// Gives every flag the value of its variable as a default, and collects the variables that are set.
fn put_in(command: Command, lookup: &dyn Fn(&str) -> Option<OsString>, variables: &mut Vec<Variable>) -> Command {
    let command = command.mut_args(|flag| {
        let Some(name) = flag.get_env().and_then(OsStr::to_str).map(str::to_owned) else { return flag };
        let id = flag.get_id().to_string();
        let flag = flag.env(None);
        let read = |name: &str| {
            let raw = lookup(name)?;
            let meaning = meaning(&flag, name, &raw, lookup);
            (!matches!(meaning, Ok(None))).then(|| (name.to_owned(), raw, meaning))
        };
        let former = || read(RENAMED.iter().find(|(new, _)| *new == name)?.1);
        let Some((name, raw, meaning)) = read(&name).or_else(former) else { return flag };
        let text = meaning.as_ref().ok().and_then(Option::as_ref).map(|meaning| meaning.text.clone());
        variables.push(Variable { name, flag: id, raw, meaning });
        match text {
            // clap keeps defaults for as long as the program runs.
            Some(text) => flag.default_value(&*Box::leak(text.into_boxed_os_str())),
            None => flag,
        }
    });
    command.mut_subcommands(|verb| put_in(verb, lookup, variables))
}

fn meaning(
    flag: &Arg,
    name: &str,
    raw: &OsString,
    lookup: &dyn Fn(&str) -> Option<OsString>,
) -> Result<Option<Meaning>, String> {
    let cleaned = match raw.to_str() {
        // Paths need not be UTF-8.
        None => Some(Meaning { text: raw.clone(), removed: None }),
        Some(text) if SECRETS.contains(&name) => {
            let is_empty = settings::clean_address(text).is_empty();
            (!is_empty).then(|| Meaning { text: raw.clone(), removed: None })
        }
        Some(text) if LISTS.contains(&name) => {
            let list = settings::clean_list(text).map_err(|flaw| flaw.to_string())?;
            Some(list).filter(|list| !list.is_empty()).map(|list| Meaning { text: list.into(), removed: None })
        }
        Some(_) => {
            let verbatim = lookup(&(name.to_owned() + VERBATIM));
            match settings::variable_text(raw, verbatim.as_ref()) {
                Err(_) if PATHS.contains(&name) => Some(Meaning { text: raw.clone(), removed: None }),
                Err(flaw) => return Err(flaw.to_string()),
                Ok(cleaned) => cleaned.map(|Cleaned { text, removed }| Meaning { text: text.into(), removed }),
            }
        }
    };
    if let Some(meaning) = &cleaned {
        let mut typed = OsString::from(format!("--{}=", flag.get_long().unwrap_or_default()));
        typed.push(&meaning.text);
        // clap does not check defaults, so the flag alone parses the value first.
        let alone = Command::new("flag").no_binary_name(true).arg(flag.clone().requires(Resettable::<Id>::Reset));
        alone.try_get_matches_from([typed]).map_err(|error| {
            let told = error.to_string();
            let told = told.split("\n\n").next().unwrap_or_default();
            told.strip_prefix("error: ").unwrap_or(told).to_owned()
        })?;
    }
    Ok(cleaned)
}

/// Finds the flags and variables that the verb takes its arguments from.
fn what_was_given(
    command: &Command,
    matches: &ArgMatches,
    variables: &[Variable],
) -> Result<(Given, Vec<String>), Refusal> {
    let (mut command, mut matches) = (command, matches);
    while let Some((name, inner)) = matches.subcommand()
        && let Some(verb) = command.find_subcommand(name)
    {
        (command, matches) = (verb, inner);
    }
    let typed: BTreeSet<String> = matches
        .ids()
        .map(ToString::to_string)
        .filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine))
        .collect();
    let (mut given, mut remarks) = (Given::default(), Vec::new());
    for flag in command.get_arguments().map(|flag| flag.get_id().as_str()).filter(|flag| !typed.contains(*flag)) {
        let Some(variable) = variables.iter().find(|variable| variable.flag == flag) else { continue };
        match &variable.meaning {
            Err(problem) => return Err(Refusal::Variable(Failure::usage(format!("{}: {problem}", variable.name)))),
            Ok(None) => continue,
            Ok(Some(meaning)) => remarks.extend(remark(&variable.name, meaning)),
        }
        // The arguments may be logged.
        let raw = if SECRETS.contains(&variable.name.as_str()) { OsString::new() } else { variable.raw.clone() };
        given.variables.insert(flag.to_owned(), (variable.name.clone(), raw));
    }
    if typed.contains("output")
        && matches.get_raw("output").and_then(Iterator::last).is_some_and(|format| format.eq_ignore_ascii_case("json"))
    {
        exit::tell_programs();
    }
    if typed.contains("namespace")
        && let Some(name) = matches.get_raw("namespace").and_then(Iterator::last).and_then(OsStr::to_str)
    {
        remarks.extend(remark_on_name("--namespace", name));
    }
    if typed.contains("names") {
        let names: Vec<&str> = matches.get_raw("names").into_iter().flatten().filter_map(OsStr::to_str).collect();
        remarks.extend(names.iter().copied().filter_map(remark_on_lock));
        let span =
            names.iter().skip(1).find(|name| name.starts_with(|c: char| c.is_ascii_digit()) && duration(name).is_ok());
        remarks.extend(
            span.map(|span| format!("{span} is treated as another lock name: to set the TTL, use --ttl {span}")),
        );
    }
    given.flags = typed;
    Ok((given, remarks))
}

fn remark(variable: &str, meaning: &Meaning) -> Option<String> {
    if !NAMES.contains(&variable) {
        return None;
    }
    match meaning.removed {
        Some(removed) => Some(format!(
            "{variable}: ignoring the surrounding {removed} and using {:?}. Older versions treat the {removed} as part \
             of the name, so remove the {removed} or upgrade leasehold on every host",
            meaning.text
        )),
        None => remark_on_name(variable, meaning.text.to_str()?),
    }
}

/// A remark on quotes or blanks in a lock's name. Another host may have read the same line through a shell, which
/// removes them, and then uses another lock.
fn remark_on_lock(name: &str) -> Option<String> {
    let around = match settings::trimmed(name) {
        inside if settings::is_quoted(inside) => "quotes",
        inside if inside != name => "spaces",
        _ => {
            let odd = settings::deceptive_in(name)?;
            return Some(format!(
                "lock name {} contains the character U+{:04X}: the same name without that character refers to a \
                 different lock",
                settings::written_out(name),
                u32::from(odd)
            ));
        }
    };
    Some(format!("the {around} around {name:?} are part of the lock name: remove them if that is not intended"))
}

/// A remark on quotes in a name. They may be meant, because a shell or the config file has removed its own.
pub(crate) fn remark_on_name(setting: &str, typed: &str) -> Option<String> {
    let meant = settings::trimmed(typed);
    if settings::is_quoted(meant) {
        Some(format!("{setting}: the quotes are part of the name {meant}: remove them if that is not intended"))
    } else if meant != typed {
        Some(format!("{setting}: ignoring the surrounding spaces and using {meant:?}"))
    } else {
        let odd = settings::deceptive_in(meant)?;
        Some(format!(
            "{setting}: {meant:?} contains the character U+{:04X}: it does not match the same name without that \
             character",
            u32::from(odd)
        ))
    }
}

#[cfg(test)]
#[path = "command_line_tests.rs"]
pub(crate) mod tests;
