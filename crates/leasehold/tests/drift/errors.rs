//! Generates docs/reference/errors.md from the error reasons in the code and their explanations in
//! [`EXPLANATIONS_PATH`].

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};

use crate::reference::{check_or_update_page, code_span, markdown_table};
use crate::repository::CHECKOUT;
use crate::source::strip_tests;

const EXPLANATIONS_PATH: &str = "crates/frontend/src/error/reasons.txt";
/// The source file that maps the errors shared by all APIs to gRPC codes.
const GRPC_STATUS_PATH: &str = "crates/frontend/src/error/status.rs";
/// The source file that maps HTTP-only errors to status codes.
const HTTP_STATUS_PATH: &str = "crates/frontend/src/http/v1/error.rs";
/// Error reasons that middleware passes to `forbidden_response` in [`HTTP_STATUS_PATH`]. That function responds with
/// 403 for all of them.
const HTTP_403_REASONS: [&str; 2] = ["FOREIGN_PAGE", "ONLY_TLS"];

/// Extracts the error reasons from `source`. Each is paired with the status code on its own line, or else with the next
/// code in the source.
fn parse_reasons<'a>(source: &'a str, prefix: &str) -> BTreeMap<&'a str, BTreeSet<String>> {
    let is_reason = |word: &&str| word.len() > 3 && word.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    let (mut found, mut pending) = (BTreeMap::<_, BTreeSet<_>>::new(), Vec::new());
    for line in strip_tests(source).lines().filter(|line| !line.contains("==") && !line.contains(": &str = ")) {
        pending.extend(line.split('"').skip(1).step_by(2).filter(is_reason));
        if let Some(code) = line.split(prefix).nth(1).and_then(|rest| rest.split([',', ')']).next()) {
            // A reason can also be a constant of the same name.
            pending.extend(line.split(prefix).nth(1).and_then(|rest| rest.split(", ").nth(1)).filter(is_reason));
            for reason in pending.drain(..) {
                found.entry(reason).or_default().insert(to_screaming_snake_case(code));
            }
        }
    }
    found
}

/// Converts a name such as `NotFound` to `NOT_FOUND`.
fn to_screaming_snake_case(name: &str) -> String {
    let mut text = String::new();
    for (before, letter) in " ".chars().chain(name.chars()).zip(name.chars()) {
        text.extend((before.is_lowercase() && letter.is_uppercase()).then_some('_'));
        text.push(letter.to_ascii_uppercase());
    }
    text
}

#[test]
fn reference_page_for_errors_is_up_to_date() -> Result<()> {
    let mut grpc = parse_reasons(CHECKOUT.file_text(GRPC_STATUS_PATH), "(Code::");
    let mut http = parse_reasons(CHECKOUT.file_text(HTTP_STATUS_PATH), "(StatusCode::");
    http.extend(HTTP_403_REASONS.map(|reason| (reason, BTreeSet::from(["FORBIDDEN".to_owned()]))));
    let (mut common_rows, mut http_rows) = (Vec::new(), Vec::new());
    for line in CHECKOUT.file_text(EXPLANATIONS_PATH).lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let [reason, applied, advice] = line.split(" | ").collect::<Vec<_>>()[..] else {
            bail!("{EXPLANATIONS_PATH}: {line:?} does not have three columns");
        };
        let (rows, codes) = match grpc.remove(reason) {
            Some(codes) => (&mut common_rows, Some(codes)),
            None => (&mut http_rows, http.remove(reason)),
        };
        let codes = codes.with_context(|| {
            format!("{EXPLANATIONS_PATH}: the error reason {reason} does not exist in the code: remove its row")
        })?;
        let codes: Vec<String> = codes.iter().map(|code| code_span(code)).collect();
        rows.push([code_span(reason), codes.join(", "), applied.to_owned(), advice.to_owned()]);
    }
    let unexplained: Vec<_> = grpc.keys().chain(http.keys()).collect();
    ensure!(unexplained.is_empty(), "explain {unexplained:?} in {EXPLANATIONS_PATH}");
    let head = |code| ["Reason", code, "Applied?", "What to do"];
    check_or_update_page(
        "errors",
        &[
            ("all APIs", markdown_table(head("gRPC code"), common_rows)),
            ("HTTP", markdown_table(head("Status"), http_rows)),
        ],
    )
}

#[test]
fn reasons_are_parsed_with_their_codes() {
    let source = "A => (Code::NotFound, \"GONE\", \"name\"),\nB => \"LATER\",\n(Code::Aborted, reason)\n";
    let found: Vec<String> = parse_reasons(source, "(Code::").iter().map(|pair| format!("{pair:?}")).collect();
    assert_eq!(found, [r#"("GONE", {"NOT_FOUND"})"#, r#"("LATER", {"ABORTED"})"#]);
    let source = "const SLOW: &str = \"SLOW\";\nA => (Code::Aborted, other),\nB => (Code::Unavailable, SLOW, field),\n";
    assert_eq!(format!("{:?}", parse_reasons(source, "(Code::")), r#"{"SLOW": {"UNAVAILABLE"}}"#);
}
