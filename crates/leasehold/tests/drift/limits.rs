//! Generates docs/reference/limits.md from the values and doc comments in the code.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use leasehold_frontend::FrontendOptions;
use leasehold_state_machine::{Limit, LimitUnit, Limits};

use crate::reference::{check_or_update_page, code_span, markdown_table};
use crate::repository::{CHECKOUT, Repository};
use crate::source::{eval_int_expr, parse_constants, parse_struct_fields, strip_tests};

const LIMITS_PATH: &str = "crates/state-machine/src/limits.rs";
const OPTIONS_PATH: &str = "crates/frontend/src/options/mod.rs";
const QUOTAS_PATH: &str = "crates/frontend/src/calls/context/quotas.rs";
const CALL_LIMITS_PATH: &str = "crates/frontend/src/accept/call_limits.rs";

/// Limits whose name in errors matches neither a field of [`FrontendOptions`] nor a constant. Each entry is (name in
/// errors, source file, constant that defines the value).
const ALIASED_LIMITS: &[(&str, &str, &str)] = &[
    ("cluster_leases_max", LIMITS_PATH, "LEASES_MAX"),
    ("connection_streams_max", CALL_LIMITS_PATH, "STREAMS_MAX"),
    ("connection_waits_max", CALL_LIMITS_PATH, "WAITS_MAX"),
    ("expensive_scripts_max", "crates/frontend/src/redis/server.rs", "EXPENSIVE_SCRIPTS_PER_SECOND"),
];

/// Limits that are not named in errors. Each entry is (description, source file, constant that defines the value).
const UNNAMED_LIMITS: &[(&str, &str, &str)] = &[
    ("Duration of a call", LIMITS_PATH, "CALL_MS_MAX"),
    ("Length of a namespace name", LIMITS_PATH, "NAMESPACE_BYTES_MAX"),
    ("Locks in one release", LIMITS_PATH, "RELEASES_MAX"),
    ("Leases in one renewal", LIMITS_PATH, "RENEWALS_MAX"),
    ("Priority of a request, above or below 0", LIMITS_PATH, "PRIORITY_MAX"),
    ("Permits of a grant that names its slots", LIMITS_PATH, "SLOTS_PER_GRANT_MAX"),
    ("Excluded slots of a semaphore", LIMITS_PATH, "EXCLUDED_SLOTS_MAX"),
    (
        "Actors in a deadlock; a longer cycle is not detected",
        "crates/state-machine/src/outcome.rs",
        "DEADLOCK_CYCLE_LEN_MAX",
    ),
    (
        "Locks, holders and waiters that one search for a deadlock examines",
        LIMITS_PATH,
        "DEADLOCK_STEPS_PER_SEARCH_MAX",
    ),
    (
        "Holders, waiters or locks of a session that a response lists; its counts are complete",
        LIMITS_PATH,
        "LISTED_MAX",
    ),
    ("Unauthenticated requests per second on a node; more wait", QUOTAS_PATH, "UNAUTHENTICATED_REQUESTS_PER_SECOND"),
    (
        "Bytes that an unauthenticated connection may send at full speed",
        "crates/frontend/src/accept/read_throttle.rs",
        "UNTHROTTLED_BYTES",
    ),
    ("Open calls of an unauthenticated connection", "crates/frontend/src/accept/request_throttle.rs", "OPEN_CALLS_MAX"),
    ("Size of a gRPC request, uncompressed", CALL_LIMITS_PATH, "REQUEST_BYTES_MAX"),
    (
        "The same for a unary call of `LockService` without gzip",
        "crates/frontend/src/grpc/mod.rs",
        "STREAM_MESSAGE_BYTES_MAX",
    ),
    ("Size of an HTTP request body", "crates/frontend/src/http/v1/body.rs", "BODY_BYTES_MAX"),
    (
        "Size of a token, password, secret, certificate, key, config, counters or backup file, also in the clients",
        "crates/platform/src/settings/file.rs",
        "FILE_BYTES_MAX",
    ),
    ("Operations in a `Connect` message", "crates/frontend/src/grpc/connect/stream.rs", "MESSAGE_OPERATIONS_MAX"),
    (
        "Concurrent commands of a Redis pipeline; more wait",
        "crates/frontend/src/redis/pipeline.rs",
        "PIPELINE_DEPTH_MAX",
    ),
    (
        "Concurrent pipelined Redis commands on a node; more wait",
        "crates/frontend/src/redis/server.rs",
        "PIPELINED_COMMANDS_MAX",
    ),
];

/// Returns the sources that can name a limit in an error, without their tests.
fn product_sources(repository: &Repository) -> impl Iterator<Item = &str> {
    let crates = ["crates/frontend/src/", "crates/state-machine/src/"];
    let is_product_source = move |path: &str| path.ends_with(".rs") && crates.iter().any(|it| path.starts_with(it));
    repository.0.iter().filter(move |(path, _)| is_product_source(path)).map(|(_, text)| strip_tests(text))
}

/// Returns all string literals in the product sources that end in `_max`.
fn limits_named_in_errors(repository: &Repository) -> BTreeSet<&str> {
    let is_limit = |text: &&str| text.ends_with("_max") && text.chars().all(|c| c.is_ascii_lowercase() || c == '_');
    product_sources(repository).flat_map(|text| text.split('"').filter(is_limit)).collect()
}

/// Formats a number with thousands separators.
fn format_number(value: u64) -> String {
    let digits = value.to_string();
    let groups: Vec<&[u8]> = digits.as_bytes().rchunks(3).rev().collect();
    String::from_utf8_lossy(&groups.join(&b',')).into_owned()
}

/// Formats a value in the largest unit that divides it evenly.
fn format_value(unit: LimitUnit, value: u64) -> String {
    let units: &[(u64, &str)] = match unit {
        LimitUnit::Count => &[],
        LimitUnit::Bytes => &[(1 << 20, "MiB"), (1 << 10, "KiB"), (1, "bytes")],
        LimitUnit::Millis => &[(86_400_000, "d"), (3_600_000, "h"), (1_000, "s"), (1, "ms")],
    };
    let unit = units.iter().find(|(size, _)| value > 0 && value.is_multiple_of(*size));
    unit.map_or_else(|| format_number(value), |(size, unit)| format!("{} {unit}", format_number(value / size)))
}

/// Infers the unit from the name of a field or constant.
fn unit_of(name: &str) -> LimitUnit {
    match name.to_lowercase() {
        name if name.contains("bytes") => LimitUnit::Bytes,
        name if name.contains("_ms_") => LimitUnit::Millis,
        _ => LimitUnit::Count,
    }
}

fn constant_value_and_doc(source: &str, name: &str) -> Option<[String; 2]> {
    let constant = parse_constants(source).into_iter().find(|constant| constant.name == name)?;
    Some([format_value(unit_of(name), eval_int_expr(constant.type_and_value.split_once(" = ")?.1)?), constant.doc])
}

/// Returns the default value and the doc comment of a field of [`FrontendOptions`].
fn option_default_and_doc(name: &str) -> Option<[String; 2]> {
    let field = parse_struct_fields(CHECKOUT.file_text(OPTIONS_PATH), "FrontendOptions")
        .into_iter()
        .find(|field| field.name == name)?;
    let defaults = format!("{:#?}", FrontendOptions::default());
    let default = defaults.lines().find_map(|line| line.strip_prefix(&format!("    {name}: "))?.strip_suffix(','))?;
    Some([
        eval_int_expr(default).map_or_else(|| default.to_owned(), |default| format_value(unit_of(name), default)),
        field.doc,
    ])
}

/// Renders the table of limits that operators can change, under their command-line names.
fn adjustable_limits_table() -> Result<String> {
    let fields = parse_struct_fields(CHECKOUT.file_text(LIMITS_PATH), "Limits");
    let row = |limit: Limit| {
        let name = limit.name().replace("_ms", "").replace("_bytes", "").replace('_', "-");
        let field = fields.iter().find(|field| field.name == limit.name()).context(limit.name())?;
        let [default, lowest, highest] = [limit.get(&Limits::default()), limit.range().min, limit.range().max]
            .map(|number| format_value(limit.unit(), number));
        let range = if lowest == highest { "fixed".to_owned() } else { format!("{lowest} to {highest}") };
        let doc = field.doc.replace(", in ms", "").replace(", in bytes", "");
        Ok([code_span(&name), code_span(limit.name()), default, range, doc])
    };
    let rows = Limit::ALL.into_iter().map(row).collect::<Result<Vec<_>>>()?;
    Ok(markdown_table(["Limit", "Name in errors and metrics", "Default", "Range", "Description"], rows))
}

/// Returns the value and description of a limit that is a principal's share of another limit.
fn principal_quota_value_and_doc(name: &str) -> [String; 2] {
    let resource = name.trim_start_matches("principal_").trim_end_matches("_max").replace("http_", "HTTP ");
    ["a share".to_owned(), format!("One principal may use three quarters of the {resource} that others leave free.")]
}

/// Renders the table of fixed limits that are named in errors.
fn fixed_limits_table() -> Result<String> {
    let row = |name: &str| {
        let found = match ALIASED_LIMITS.iter().find(|(renamed, ..)| *renamed == name) {
            Some((_, file, renamed)) => constant_value_and_doc(CHECKOUT.file_text(file), renamed),
            None if name == "http_waits_max" => Some([
                "a share".into(),
                "Waiting or watching HTTP requests may use three quarters of the connections.".into(),
            ]),
            None if name.starts_with("principal_") => Some(principal_quota_value_and_doc(name)),
            None => option_default_and_doc(name).or_else(|| {
                product_sources(&CHECKOUT).find_map(|text| constant_value_and_doc(text, &name.to_uppercase()))
            }),
        };
        let [value, doc] = found.with_context(|| format!("no value was found for {name}: add it to ALIASED_LIMITS"))?;
        Ok([code_span(name), value, doc])
    };
    let is_fixed = |name: &&str| Limit::ALL.iter().all(|limit| limit.name() != *name);
    let rows = limits_named_in_errors(&CHECKOUT).into_iter().filter(is_fixed).map(row).collect::<Result<Vec<_>>>()?;
    Ok(markdown_table(["Name in errors", "Value", "Description"], rows))
}

fn unnamed_limits_table() -> Result<String> {
    let node = FrontendOptions::default();
    let mut rows = vec![
        ["Silence before a gRPC or HTTP connection is closed".to_owned(), format!("{} s", node.idle_timeout.as_secs())],
        [
            "Events per second for the watches of one principal".to_owned(),
            format_number(node.watch_events_per_second as u64),
        ],
    ];
    for &(description, file, name) in UNNAMED_LIMITS {
        let [value, _] =
            constant_value_and_doc(CHECKOUT.file_text(file), name).with_context(|| format!("{file} has no {name}"))?;
        rows.push([description.to_owned(), value]);
    }
    Ok(markdown_table(["Limit", "Value"], rows))
}

#[test]
fn reference_page_for_limits_is_up_to_date() -> Result<()> {
    check_or_update_page(
        "limits",
        &[
            ("adjustable", adjustable_limits_table()?),
            ("fixed", fixed_limits_table()?),
            ("unnamed", unnamed_limits_table()?),
        ],
    )
}

#[test]
fn limits_are_extracted_and_formatted_with_units() {
    let source = "refuse(\"waits_max\", \"of waits_max\", options.other_max)";
    let files = [("crates/frontend/src/a.rs", source), ("crates/cli/src/a.rs", "\"level_max\"")];
    assert_eq!(limits_named_in_errors(&Repository::from_files(&files)), BTreeSet::from(["waits_max"]));
    assert_eq!([100, 60_000, 0].map(|ms| format_value(LimitUnit::Millis, ms)), ["100 ms", "60 s", "0"]);
    assert_eq!([64, 1_024, 8_000_000].map(format_number), ["64", "1,024", "8,000,000"]);
    let found = constant_value_and_doc("/// Size.\nconst A_BYTES_MAX: usize = 4 << 20;", "A_BYTES_MAX");
    assert_eq!(found, Some(["4 MiB", "Size."].map(str::to_owned)));
}
