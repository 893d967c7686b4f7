//! docs/reference/settings.md, generated from `serve --help` and from the doc comments of the config file's structs.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};

use crate::cli::{Help, printed};
use crate::page::{code, names};
use crate::reference::{check, table, ticked};
use crate::report;
use crate::repository::{CHECKOUT, Repository};
use crate::source::fields;

/// The folder with the structs of the config file. Their names start with `File`.
const CONFIG: &str = "crates/leasehold/src/config/";

/// The keys that a table of the config file can have, as the refusal of an unknown key lists them. A key that is no
/// table has none.
fn keys_of(table: &str) -> Result<Vec<String>> {
    let file = tempfile::NamedTempFile::new()?;
    let path = file.path().to_string_lossy();
    for head in [format!("[{table}]"), format!("[[{table}]]")] {
        let head = if table.is_empty() { "" } else { &head };
        std::fs::write(&file, format!("{head}\nno-such-key = 1\n"))?;
        let refusal = printed(&["serve", "--check", "--config", &path])?;
        if let Some((_, known)) = refusal.split_once("unknown field `no-such-key`, expected ") {
            return Ok(code(known).into_iter().map(str::to_owned).collect());
        }
    }
    Ok(Vec::new())
}

/// Adds the keys of a table and of the tables in it, as `table.key`.
fn collect_keys(table: &str, found: &mut BTreeSet<String>) -> Result<()> {
    for key in keys_of(table)? {
        let key = if table.is_empty() { key } else { format!("{table}.{key}") };
        let before = found.len();
        collect_keys(&key, found)?;
        if found.len() == before {
            found.insert(key);
        }
    }
    Ok(())
}

/// Adds the doc comments of a struct and of the structs in it, by `table.key`.
fn collect_docs(name: &str, prefix: &str, found: &mut BTreeMap<String, String>) {
    let sources = CHECKOUT.0.iter().filter(|(path, _)| path.starts_with(CONFIG));
    for field in sources.flat_map(|(_, source)| fields(source, name)) {
        let key = format!("{prefix}{}", field.name.replace('_', "-"));
        match names(field.rest).find(|name| name.starts_with("File")) {
            Some(table) => collect_docs(table, &format!("{key}."), found),
            None => drop(found.insert(key, field.doc)),
        }
    }
}

/// The variables that a text names.
fn variables(text: &str) -> Vec<String> {
    names(text).filter(|name| name.starts_with("LEASEHOLD_")).map(str::to_owned).collect()
}

/// Names on all pages that are not among the known ones.
fn unknown(repository: &Repository, names: impl Fn(&str) -> Vec<String>, known: &BTreeSet<String>) -> Vec<String> {
    let mut flaws = Vec::new();
    for (page, text) in repository.pages() {
        for (number, line) in (1..).zip(text.lines()) {
            let gone = names(line).into_iter().filter(|name| !known.contains(name));
            flaws.extend(gone.map(|name| format!("{page}:{number}: nothing reads {name}: remove it")));
        }
    }
    flaws
}

/// The keys of `[tuning]` that a line names. Other pages name them, too.
fn tuning(line: &str) -> Vec<String> {
    code(line).into_iter().filter(|code| code.starts_with("tuning.")).map(str::to_owned).collect()
}

#[test]
fn reference_of_settings_is_current() -> Result<()> {
    let (mut keys, mut docs) = (BTreeSet::new(), BTreeMap::new());
    collect_keys("", &mut keys)?;
    report(&unknown(&CHECKOUT, tuning, &keys))?;
    collect_docs("File", "", &mut docs);
    let mut flags = Vec::new();
    for option in Help::of(&["serve"])?.options {
        let key = keys.iter().find(|key| key.replace('.', "-") == option.flag()).cloned().unwrap_or_default();
        keys.remove(&key);
        let (variable, description) = option.described();
        flags.push([ticked(&option.syntax), ticked(&key), ticked(variable), description]);
    }
    ensure!(!flags.is_empty(), "no flags were found in the help of serve");
    let row = |key: &String| {
        let doc = docs.remove(key).filter(|doc| !doc.is_empty());
        Ok([ticked(key), doc.with_context(|| format!("{key} has no flag: give its field in {CONFIG} a doc comment"))?])
    };
    let file_only = table(["Key", "Description"], keys.iter().map(row).collect::<Result<Vec<_>>>()?);
    check("settings", &[("flags", table(["Flag", "Key", "Variable", "Description"], flags)), ("file", file_only)])
}

/// Pages also tell of variables that only tests and scripts read.
#[test]
fn variables_of_all_pages_are_read_by_something() -> Result<()> {
    let sources = CHECKOUT.0.iter().filter(|(path, _)| !path.ends_with(".md"));
    let known: BTreeSet<String> = sources.flat_map(|(_, text)| variables(text)).collect();
    report(&unknown(&CHECKOUT, variables, &known))
}

#[test]
fn unknown_names_are_found_on_every_page() {
    let page = "Set `tuning.heartbeat`\nor `tuning.heart`, not LEASEHOLD_HEART.";
    let repository = Repository::made_up(&[("docs/a.md", page)]);
    let known = BTreeSet::from(["tuning.heartbeat".to_owned()]);
    assert_eq!(unknown(&repository, tuning, &known), ["docs/a.md:2: nothing reads tuning.heart: remove it"]);
    assert_eq!(unknown(&repository, variables, &known).len(), 1);
}

#[test]
fn keys_are_read_from_what_the_program_reports() -> Result<()> {
    assert!(keys_of("tuning")?.contains(&"heartbeat".to_owned()));
    assert!(keys_of("dapr.stores")?.contains(&"name".to_owned()), "a list of tables has keys, too");
    assert_eq!(keys_of("listen")?, [""; 0]);
    Ok(())
}
