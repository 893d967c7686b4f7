//! Checks the layering of the top-level modules of `consensus` and `frontend`, and of the folders of `frontend`'s
//! `calls`: a module may import only from earlier rows of its table below.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::ensure_no_problems;
use crate::repository::{CHECKOUT, Repository};
use crate::source::strip_tests;

/// Rows from bottom to top, as in ARCHITECTURE.md. Modules in one row do not import each other.
type Layers = &'static [&'static [&'static str]];

const CONSENSUS_LAYERS: Layers = &[
    &["types"],
    &["storage"],
    &["options", "transport"],
    &["apply"],
    &["raft"],
    &["leader"],
    &["integrity"],
    &["cluster"],
    &["node"],
    &["bench_support", "fuzzing", "testing"],
];

const FRONTEND_LAYERS: Layers = &[
    &["options", "convert", "activity"],
    &["error", "metrics"],
    &["auth"],
    &["quota", "grant_log"],
    &["watch"],
    &["validate"],
    &["calls"],
    &["accept", "multiplexer"],
    &["grpc", "http", "redis", "dapr"],
    &["server"],
    &["bench_support", "fuzzing"],
];

const CALLS_LAYERS: Layers = &[&["context"], &["listing"], &["statistics"], &["locks", "reads", "admin"], &["fuzzing"]];

/// Returns the names in the module `parent`, such as `crate::`, that `source` refers to by their full path.
fn referenced_modules(source: &str, parent: &str) -> Vec<String> {
    let code: String = source.lines().filter_map(|line| line.split("//").next()).collect();
    let mut names = Vec::new();
    for path in code.split(parent).skip(1) {
        let (mut nesting, mut starts_path) = (0, true);
        for word in path.split_inclusive(|c: char| !c.is_alphanumeric() && c != '_') {
            let name = word.trim_end_matches(|c: char| !c.is_alphanumeric() && c != '_');
            if starts_path && !name.is_empty() {
                names.push(name.to_owned());
                starts_path = false;
            }
            match word.chars().last() {
                Some('{') if name.is_empty() => nesting += 1,
                Some('}') => nesting -= 1,
                Some(',') if nesting == 1 => starts_path = true,
                _ => {}
            }
            if nesting <= 0 {
                break;
            }
        }
    }
    names
}

/// Checks the product code under `root`. Tests and fuzz targets may use any layer.
fn layer_violations(repository: &Repository, root: &str, layers: Layers) -> Vec<String> {
    let row = |module: &str| layers.iter().position(|row| row.contains(&module));
    let (_, directory) = root.split_once("src/").expect("a source directory");
    let parent = format!("crate::{}", directory.replace('/', "::"));
    let mut violations = Vec::new();
    for (path, source) in &repository.0 {
        let Some(module) = path.strip_prefix(root).and_then(|file| file.strip_suffix(".rs")) else { continue };
        if module == "lib" || module == "mod" || module.ends_with("tests") || module.ends_with("/fuzzing") {
            continue;
        }
        let segments: Vec<&str> = module.trim_end_matches("/mod").split('/').collect();
        let own = segments[0];
        if row(own).is_none() {
            violations.push(format!("{path}: `{own}` is not a layer: add it to this test and to ARCHITECTURE.md"));
            continue;
        }
        let source = strip_tests(source).replace(&"super::".repeat(segments.len()), &parent);
        for target in referenced_modules(&source, &parent) {
            let is_allowed = target == own || target == "testing" || row(&target).is_some_and(|to| Some(to) < row(own));
            if !is_allowed {
                violations.push(format!("{path}: `{own}` imports `{target}`, which is not an earlier layer"));
            }
        }
    }
    violations
}

#[test]
fn consensus_imports_only_from_earlier_layers() -> Result<()> {
    ensure_no_problems(&layer_violations(&CHECKOUT, "crates/consensus/src/", CONSENSUS_LAYERS))
}

#[test]
fn frontend_imports_only_from_earlier_layers() -> Result<()> {
    ensure_no_problems(&layer_violations(&CHECKOUT, "crates/frontend/src/", FRONTEND_LAYERS))
}

#[test]
fn calls_import_only_from_earlier_layers() -> Result<()> {
    ensure_no_problems(&layer_violations(&CHECKOUT, "crates/frontend/src/calls/", CALLS_LAYERS))
}

#[test]
fn only_grpc_and_http_get_the_calls_of_every_job() {
    let mut users = BTreeSet::new();
    for (path, source) in &CHECKOUT.0 {
        if let Some(module) = path.strip_prefix("crates/frontend/src/").and_then(|file| file.strip_suffix(".rs"))
            && referenced_modules(source, "crate::calls::").contains(&"Calls".to_owned())
        {
            users.extend(module.split('/').next());
        }
    }
    assert_eq!(users, BTreeSet::from(["grpc", "http", "multiplexer", "server"]));
}

#[test]
fn imports_between_the_folders_of_calls_are_detected() {
    let cases = [
        ("src/calls/locks/a.rs", "use crate::calls::context::A;\nuse crate::error::B;\nuse super::reads;", 0),
        ("src/calls/locks/a.rs", "use crate::calls::reads::A;", 1),
        ("src/calls/context/a.rs", "use super::super::statistics::A;", 1),
        ("src/calls/locks/a.rs", "use crate::calls::Calls;", 1),
        ("src/calls/unlisted.rs", "", 1),
    ];
    for (path, source, expected) in cases {
        let found = layer_violations(&Repository::from_files(&[(path, source)]), "src/calls/", CALLS_LAYERS);
        assert_eq!(found.len(), expected, "{source}: {found:?}");
    }
}

#[test]
fn upward_and_sideways_imports_are_detected_in_every_form() {
    let cases = [
        ("src/http/a.rs", "use crate::calls::{A, B};\nuse super::server;\n// crate::server", 0),
        ("src/http/a.rs", "use crate::{calls::{A, B}, error};", 0),
        ("src/http/a.rs", "use crate::server::A;", 1),
        ("src/http/a.rs", "fn f() { crate::grpc::g() }", 1),
        ("src/http/a.rs", "use crate::{calls::{A, B},\n redis::C, dapr};", 2),
        ("src/http/a.rs", "use super::super::server;", 1),
        ("src/http/mod.rs", "use super::server;", 1),
        ("src/http/a.rs", "use crate::ReExported;", 1),
        ("src/unlisted.rs", "", 1),
    ];
    for (path, source, expected) in cases {
        let found = layer_violations(&Repository::from_files(&[(path, source)]), "src/", FRONTEND_LAYERS);
        assert_eq!(found.len(), expected, "{source}: {found:?}");
    }
}
