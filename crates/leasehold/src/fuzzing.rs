//! Fuzz targets for the binary (see `tests/fuzz`), and their seeds.
//!
//! This module is compiled only for tests and with `--cfg fuzzing`.

use clap::Parser;
use leasehold_reaper::control::{Instruction, Report};

use crate::cli::Cli;
use crate::config::Settings;

/// A fuzz target: its name, a function that runs an input and returns whether it parsed, and a function that returns
/// the seeds.
pub type Target = (&'static str, fn(&[u8]) -> bool, fn() -> Vec<Vec<u8>>);

/// The fuzz targets of this crate.
pub const TARGETS: &[Target] = &[
    ("config", config, config_seeds),
    ("arguments", arguments, arguments_seeds),
    ("reaper_lines", reaper_lines, reaper_lines_seeds),
];

/// Parses a config file, and checks that it yields either valid settings or a non-empty error message.
fn config(data: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(data) else { return false };
    // Do not let the input make the parser read other files.
    if text.contains("file") {
        return false;
    }
    match Settings::from_text(text) {
        Ok(settings) => {
            assert!(settings.node.validate().is_ok());
            true
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            false
        }
    }
}

fn config_seeds() -> Vec<Vec<u8>> {
    let minimal = "node-id = 1\ndata-dir = \"/tmp/leasehold-fuzz\"\npeers = \"1=a:1\"\n";
    let optional = r#"
listen = "0.0.0.0:7400"
insecure = true
advertise = "[::1]:7400"
bootstrap = true
log-format = "json"
dapr-store = "locks"

[tuning]
heartbeat = "50ms"
election-min = "200ms"
election-max = "1s"
snapshot-entries = 1000
drift-max-ppm = 500

[[dapr.stores]]
name = "other"
namespace = "n"
key-prefix = "name"
app-id-from = "token"
app-id = "orders"

[[dapr.tokens]]
token = "secret"
app-id = "orders"

[[dapr.listeners]]
grpc = "127.0.0.1:1"
app-id = "orders"

[redis]
listen = "127.0.0.1:7403"
"#;
    vec![minimal.into(), [minimal, optional].concat().into()]
}

/// Parses a command line given as one argument per line, without running the subcommand.
fn arguments(data: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(data) else { return false };
    let line = std::iter::once("leasehold").chain(text.split('\n'));
    match Cli::try_parse_from(line) {
        Ok(_) => true,
        Err(error) => {
            assert!(!error.to_string().is_empty());
            false
        }
    }
}

fn arguments_seeds() -> Vec<Vec<u8>> {
    let lines = [
        "acquire jobs/1 --wait 5s --ttl 1m --owner me -o json",
        "acquire a b --permits 2 --limit 5 --endpoints h:1,[::1]:2",
        "lock a --try --shared -- cmd --try -o json",
        "serve --node-id 1 --data-dir d --peers 1=h:1 --bootstrap --log-format json",
        "watch jobs/ --after 7 --events 5",
        "release a 7",
        "session open --ttl 300ms",
        "renew 0000000000000007",
        "cluster status -o json",
        "elect leader -- true",
    ];
    lines.into_iter().map(|line| line.replace(' ', "\n").into()).collect()
}

/// Checks that the messages between `lock` and its reaper survive a round trip through formatting and parsing.
fn reaper_lines(data: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(data) else { return false };
    let mut parsed = false;
    for line in text.lines() {
        if let Ok(instruction) = line.parse::<Instruction>() {
            assert_eq!(instruction.to_string().parse().ok(), Some(instruction));
            parsed = true;
        }
        if let Ok(report) = line.parse::<Report>() {
            assert_eq!(report.to_string().parse().ok(), Some(report));
            parsed = true;
        }
    }
    parsed
}

fn reaper_lines_seeds() -> Vec<Vec<u8>> {
    vec![b"until 1234567890123\nsignal 15\nend 500\n".into(), b"started 77\nstopped 19\nexpiring\nexited 143\n".into()]
}

#[cfg(test)]
#[path = "../../../tests/fuzz/src/replay.rs"]
mod replay;

#[test]
fn fuzz_corpus_replays_without_panic() {
    let fuzz_dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fuzz");
    replay::replay_corpus(&fuzz_dir, TARGETS);
}
