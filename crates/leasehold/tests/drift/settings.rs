//! Generates docs/reference/settings.md from `serve --help` and the doc comments of the config file structs.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use leasehold_markdown::inline_code;

use crate::cli::{Help, cli_output};
use crate::ensure_no_problems;
use crate::page::identifiers;
use crate::reference::{check_or_update_page, code_span, markdown_table};
use crate::repository::{CHECKOUT, Repository};
use crate::source::parse_struct_fields;

/// The directory that contains `RawSettings` and the structs of its tables, whose names start with `File`.
const CONFIG_DIR: &str = "crates/leasehold/src/config/";

/// Returns the valid keys of a config table, taken from the error message for an unknown key. Returns an empty list if
/// `table` is not a table.
fn table_keys(table: &str) -> Result<Vec<String>> {
    let file = tempfile::NamedTempFile::new()?;
    let path = file.path().to_string_lossy();
    for head in [format!("[{table}]"), format!("[[{table}]]")] {
        let head = if table.is_empty() { "" } else { &head };
        std::fs::write(&file, format!("{head}\nno-such-key = 1\n"))?;
        let error = cli_output(&["serve", "--check", "--config", &path])?;
        if let Some((_, known)) = error.split_once("unknown field `no-such-key`, expected ") {
            return Ok(inline_code(known).into_iter().map(str::to_owned).collect());
        }
    }
    Ok(Vec::new())
}

/// Collects the keys of a table and its nested tables, in the form `table.key`.
fn collect_keys(table: &str, found: &mut BTreeSet<String>) -> Result<()> {
    for key in table_keys(table)? {
        let key = if table.is_empty() { key } else { format!("{table}.{key}") };
        let before = found.len();
        collect_keys(&key, found)?;
        if found.len() == before {
            found.insert(key);
        }
    }
    Ok(())
}

/// Returns the key of a flag. The flag `redis-listen` has the key `redis.listen`.
fn key_of_flag(flag: &str, keys: &BTreeSet<String>) -> Option<String> {
    keys.iter().find(|key| key.replace('.', "-") == flag).cloned()
}

/// Collects the field doc comments of a struct and its nested structs, keyed by `table.key`.
fn collect_docs(name: &str, prefix: &str, found: &mut BTreeMap<String, String>) {
    let sources = CHECKOUT.0.iter().filter(|(path, _)| path.starts_with(CONFIG_DIR));
    for field in sources.flat_map(|(_, source)| parse_struct_fields(source, name)) {
        let key = format!("{prefix}{}", field.name.replace('_', "-"));
        match identifiers(field.type_and_value).find(|name| name.starts_with("File")) {
            Some(table) => collect_docs(table, &format!("{key}."), found),
            None => drop(found.insert(key, field.doc)),
        }
    }
}

/// Returns the `LEASEHOLD_*` variables mentioned in `text`.
fn env_vars(text: &str) -> Vec<String> {
    identifiers(text).filter(|name| name.starts_with("LEASEHOLD_")).map(str::to_owned).collect()
}

/// Reports every name that `names` extracts from a page and that is not in `known`.
fn find_unknown_names(
    repository: &Repository,
    names: impl Fn(&str) -> Vec<String>,
    known: &BTreeSet<String>,
) -> Vec<String> {
    let mut problems = Vec::new();
    for (page, text) in repository.markdown_pages() {
        for (number, line) in (1..).zip(text.lines()) {
            let unknown = names(line).into_iter().filter(|name| !known.contains(name));
            problems
                .extend(unknown.map(|name| format!("{page}:{number}: {name} does not exist in the code: remove it")));
        }
    }
    problems
}

/// Returns the `[tuning]` keys mentioned in `line`. These also appear outside the settings reference.
fn tuning_keys(line: &str) -> Vec<String> {
    inline_code(line).into_iter().filter(|code| code.starts_with("tuning.")).map(str::to_owned).collect()
}

#[test]
fn reference_page_for_settings_is_up_to_date() -> Result<()> {
    let (mut keys, mut docs) = (BTreeSet::new(), BTreeMap::new());
    collect_keys("", &mut keys)?;
    ensure_no_problems(&find_unknown_names(&CHECKOUT, tuning_keys, &keys))?;
    collect_docs("RawSettings", "", &mut docs);
    let mut flags = Vec::new();
    for option in Help::from_command(&["serve"])?.options {
        let key = key_of_flag(option.flag(), &keys).unwrap_or_default();
        keys.remove(&key);
        let (variable, description) = option.env_var_and_description();
        flags.push([code_span(&option.syntax), code_span(&key), code_span(variable), description]);
    }
    ensure!(!flags.is_empty(), "no flags found in `serve --help`");
    let row = |key: &String| {
        let doc = docs.remove(key).filter(|doc| !doc.is_empty());
        Ok([
            code_span(key),
            doc.with_context(|| format!("{key} has no description: add a doc comment to its field in {CONFIG_DIR}"))?,
        ])
    };
    let file_only = markdown_table(["Key", "Description"], keys.iter().map(row).collect::<Result<Vec<_>>>()?);
    check_or_update_page(
        "settings",
        &[("flags", markdown_table(["Flag", "Key", "Variable", "Description"], flags)), ("file", file_only)],
    )
}

/// A setting is a flag of `serve` that takes a value, or a key at the top level of the config file. Only `--config` has
/// no key, because it names that file.
#[test]
fn every_setting_has_a_flag_a_variable_and_a_key() -> Result<()> {
    let mut keys = BTreeSet::new();
    collect_keys("", &mut keys)?;
    let mut problems = Vec::new();
    for option in Help::from_command(&["serve"])?.options.iter().filter(|option| option.syntax.contains('<')) {
        let flag = option.flag();
        let variable = format!("LEASEHOLD_{}", flag.to_uppercase().replace('-', "_"));
        if option.env_var_and_description().0 != variable {
            problems.push(format!("--{flag} lacks the variable {variable}: add it in {CONFIG_DIR}"));
        }
        if let Some(key) = key_of_flag(flag, &keys) {
            keys.remove(&key);
        } else if flag != "config" {
            problems.push(format!("--{flag} has no key: remove its `serde(skip)` in {CONFIG_DIR}"));
        }
    }
    for key in keys.iter().filter(|key| !key.contains('.')) {
        problems.push(format!("{key} has no flag: add one in {CONFIG_DIR}, or move the key into a table"));
    }
    ensure_no_problems(&problems)
}

/// Searches all sources, because the documentation also mentions variables that only tests and scripts read.
#[test]
fn documented_env_vars_are_used_in_code() -> Result<()> {
    let sources = CHECKOUT.0.iter().filter(|(path, _)| !path.ends_with(".md"));
    let known: BTreeSet<String> = sources.flat_map(|(_, text)| env_vars(text)).collect();
    ensure_no_problems(&find_unknown_names(&CHECKOUT, env_vars, &known))
}

#[test]
fn unknown_tuning_keys_and_env_vars_are_detected() {
    let page = "Set `tuning.heartbeat`\nor `tuning.heart`, not LEASEHOLD_HEART.";
    let repository = Repository::from_files(&[("docs/a.md", page)]);
    let known = BTreeSet::from(["tuning.heartbeat".to_owned()]);
    assert_eq!(
        find_unknown_names(&repository, tuning_keys, &known),
        ["docs/a.md:2: tuning.heart does not exist in the code: remove it"]
    );
    assert_eq!(find_unknown_names(&repository, env_vars, &known).len(), 1);
}

#[test]
fn config_keys_are_parsed_from_unknown_field_error() -> Result<()> {
    assert!(table_keys("tuning")?.contains(&"heartbeat".to_owned()));
    assert!(table_keys("dapr.stores")?.contains(&"name".to_owned()), "an array of tables has keys too");
    assert_eq!(table_keys("listen")?, [""; 0]);
    Ok(())
}
