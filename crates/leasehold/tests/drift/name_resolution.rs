//! Checks that only `platform` resolves host names. The lookups of std and tokio block a thread that the
//! runtime waits for, so a silent name server would delay the exit.

use anyhow::Result;

use crate::ensure_no_problems;
use crate::repository::{CHECKOUT, Repository};
use crate::source::strip_tests;

/// These use the C library if their argument is text.
const RESOLVING_CALLS: [&str; 5] =
    ["TcpStream::connect(", "TcpListener::bind(", "UdpSocket::bind(", "lookup_host(", ".to_socket_addrs("];
/// Code that passes only IP addresses, or is not part of the binary.
const EXEMPT_PATHS: [&str; 5] = [
    "crates/platform/",
    "crates/bench/src/drivers/processes.rs",
    "crates/chaos/src/network.rs",
    "crates/consensus/src/testing.rs",
    "crates/local-cluster/src/dir/pid_files.rs",
];

fn find_problems(repository: &Repository) -> Vec<String> {
    let mut problems = Vec::new();
    for (path, text) in &repository.0 {
        let is_product = path.starts_with("crates/") && path.contains("/src/") && path.ends_with(".rs");
        if !is_product || path.ends_with("tests.rs") || EXEMPT_PATHS.iter().any(|exempt| path.starts_with(exempt)) {
            continue;
        }
        let calls = RESOLVING_CALLS.iter().filter(|call| strip_tests(text).contains(**call));
        problems.extend(calls.map(|call| format!("{path}: instead of `{call}…)`, use `leasehold_platform::names`")));
    }
    problems
}

#[test]
fn only_platform_resolves_names() -> Result<()> {
    ensure_no_problems(&find_problems(&CHECKOUT))
}

#[test]
fn direct_connection_is_detected() {
    let count = |path| find_problems(&Repository::from_files(&[(path, "TcpStream::connect(address)")])).len();
    assert_eq!(["crates/commands/src/lib.rs", "crates/platform/src/net.rs"].map(count), [1, 0]);
}
