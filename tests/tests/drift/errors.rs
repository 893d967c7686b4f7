//! docs/reference/errors.md, generated from the reasons in the code and their explanations in [`EXPLANATIONS`].

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};

use crate::reference::{check, table, ticked};
use crate::repository::CHECKOUT;
use crate::source::without_tests;

const EXPLANATIONS: &str = "crates/frontend/src/error/reasons.txt";
/// Maps the errors of all APIs to gRPC codes.
const GRPC: &str = "crates/frontend/src/error/status.rs";
/// Maps the errors that only HTTP has to statuses.
const HTTP: &str = "crates/frontend/src/http/v1/error.rs";
/// Middleware passes these to `refusal` in [`HTTP`], which has one status for all of them.
const FORBIDDEN: [&str; 2] = ["FOREIGN_PAGE", "ONLY_TLS"];

/// The reasons of a source. Each has the code on its line, or else the next code that the source names.
fn reasons<'a>(source: &'a str, prefix: &str) -> BTreeMap<&'a str, BTreeSet<String>> {
    let is_reason = |word: &&str| word.len() > 3 && word.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    let (mut found, mut open) = (BTreeMap::<_, BTreeSet<_>>::new(), Vec::new());
    for line in without_tests(source).lines().filter(|line| !line.contains("==")) {
        open.extend(line.split('"').skip(1).step_by(2).filter(is_reason));
        if let Some(code) = line.split(prefix).nth(1).and_then(|rest| rest.split([',', ')']).next()) {
            for reason in open.drain(..) {
                found.entry(reason).or_default().insert(upper_case(code));
            }
        }
    }
    found
}

/// `NotFound` as `NOT_FOUND`.
fn upper_case(name: &str) -> String {
    let mut text = String::new();
    for (before, letter) in " ".chars().chain(name.chars()).zip(name.chars()) {
        text.extend((before.is_lowercase() && letter.is_uppercase()).then_some('_'));
        text.push(letter.to_ascii_uppercase());
    }
    text
}

#[test]
fn reference_of_errors_is_current() -> Result<()> {
    let mut grpc = reasons(CHECKOUT.text(GRPC), "(Code::");
    let mut http = reasons(CHECKOUT.text(HTTP), "(StatusCode::");
    http.extend(FORBIDDEN.map(|reason| (reason, BTreeSet::from(["FORBIDDEN".to_owned()]))));
    let (mut of_all, mut of_http) = (Vec::new(), Vec::new());
    for line in CHECKOUT.text(EXPLANATIONS).lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let [reason, applied, advice] = line.split(" | ").collect::<Vec<_>>()[..] else {
            bail!("{EXPLANATIONS}: {line:?} does not have three columns");
        };
        let (rows, codes) = match grpc.remove(reason) {
            Some(codes) => (&mut of_all, Some(codes)),
            None => (&mut of_http, http.remove(reason)),
        };
        let codes = codes.with_context(|| format!("{EXPLANATIONS}: the code has no reason {reason}: remove it"))?;
        let codes: Vec<String> = codes.iter().map(|code| ticked(code)).collect();
        rows.push([ticked(reason), codes.join(", "), applied.to_owned(), advice.to_owned()]);
    }
    let unexplained: Vec<_> = grpc.keys().chain(http.keys()).collect();
    ensure!(unexplained.is_empty(), "explain {unexplained:?} in {EXPLANATIONS}");
    let head = |code| ["Reason", code, "Applied?", "What to do"];
    check("errors", &[("all APIs", table(head("gRPC code"), of_all)), ("HTTP", table(head("Status"), of_http))])
}

#[test]
fn reasons_are_read_with_their_codes() {
    let source = "A => (Code::NotFound, \"GONE\", \"name\"),\nB => \"LATER\",\n(Code::Aborted, reason)\n";
    let found: Vec<String> = reasons(source, "(Code::").iter().map(|pair| format!("{pair:?}")).collect();
    assert_eq!(found, [r#"("GONE", {"NOT_FOUND"})"#, r#"("LATER", {"ABORTED"})"#]);
}
