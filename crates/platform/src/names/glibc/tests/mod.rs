//! Compares the resolver with `getent ahosts` in each scenario of `scenarios.txt`.

mod server;

use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::IpAddr;
use std::process::{Command, Stdio};

use futures_util::future::join_all;

use self::server::FakeDnsServers;
use crate::names::parse_ip_literal;

const SCENARIOS: &str = include_str!("scenarios.txt");
/// Set for the copy of this test that runs inside the namespaces of one scenario.
const SCENARIO_ENV_VAR: &str = "LEASEHOLD_TEST_SCENARIO";
const SETUP_FAILED_EXIT_CODE: i32 = 77;
const SETUP_SCRIPT_PRELUDE: &str = r#"
trap 'exit 77' EXIT
PATH=$PATH:/usr/sbin:/sbin
unset RES_OPTIONS LOCALDOMAIN HOSTALIASES RESOLV_MULTI RESOLV_HOST_CONF
ip link set lo up
[ ! -d /run/nscd ] || mount -t tmpfs none /run/nscd
mount -t tmpfs none /etc
cd /etc
echo 'hosts: files dns' >nsswitch.conf
conf() { printf '%b\n' "$@" >>resolv.conf; }
hosts() { printf '%b\n' "$@" >>hosts; }
servers() { for n; do conf "nameserver 127.0.0.$n"; done; }
"#;

#[test]
fn resolver_returns_same_addresses_as_glibc() {
    if let Ok(scenario) = std::env::var(SCENARIO_ENV_VAR) {
        return compare_with_glibc(&scenario);
    }
    let Some(flags) = ["-nmu", "-rnmu"].into_iter().find(|flags| command_stdout("unshare", &[flags, "true"]).is_some())
    else {
        return report_skipped("it needs root or user namespaces");
    };
    let version = command_stdout("getconf", &["GNU_LIBC_VERSION"]).unwrap_or_default();
    if version.trim().split('.').nth(1).and_then(|minor| minor.parse().ok()) < Some(36) {
        return report_skipped("it needs glibc 2.36 or later");
    }
    let test = std::thread::current().name().unwrap().to_owned();
    let start = |scenario| {
        let setup = directives(scenario, "$").collect::<Vec<_>>().join("\n");
        let mut command = Command::new("unshare");
        command.args([flags, "sh", "-ec", &format!("{SETUP_SCRIPT_PRELUDE}{setup}\nexec \"$@\""), "sh"]);
        command.arg(std::env::current_exe().unwrap()).args(["--exact", &test]).env(SCENARIO_ENV_VAR, scenario);
        (scenario, command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
    };
    let running: Vec<_> = SCENARIOS.split("\n\n").skip(1).map(start).collect();
    let mut failures = String::new();
    for (scenario, child) in running {
        let result = child.wait_with_output().unwrap();
        let printed = String::from_utf8_lossy(&[result.stdout, result.stderr].concat()).into_owned();
        if result.status.code() == Some(SETUP_FAILED_EXIT_CODE) {
            report_skipped(&format!("{}: {}", scenario.lines().next().unwrap(), printed.trim()));
        } else if !printed.contains("ok. 1 passed") {
            failures.extend([scenario, "\n", &printed]);
        }
    }
    assert!(failures.is_empty(), "{failures}");
}

fn compare_with_glibc(scenario: &str) {
    nix::unistd::sethostname(directives(scenario, "hostname").next().unwrap_or("box")).unwrap();
    let names: Vec<&str> = directives(scenario, "resolve").flat_map(str::split_whitespace).collect();
    let hosts = || names.iter().map(|name| name.trim_start_matches(['!', '+']));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let (expected, actual) = runtime.block_on(async {
        let servers = FakeDnsServers::start(directives(scenario, "dns")).await;
        let expected = join_all(hosts().map(getent)).await;
        servers.reset();
        (expected, join_all(hosts().map(resolve)).await)
    });
    let mut differences = Vec::new();
    for ((name, expected), actual) in names.iter().zip(expected).zip(actual) {
        let is_match = match name.chars().next() {
            Some('!') => expected.is_empty() && actual.is_empty(),
            Some('+') => !actual.is_empty() && (expected.is_empty() || actual == expected),
            _ => !expected.is_empty() && actual == expected,
        };
        differences.extend((!is_match).then(|| format!("{name}: glibc {expected:?}, Leasehold {actual:?}")));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

async fn getent(host: &str) -> BTreeSet<IpAddr> {
    let result = tokio::process::Command::new("getent").args(["ahosts", "--", host]).output().await.unwrap();
    let address = |line: &str| line.split(' ').next().unwrap().parse::<IpAddr>().unwrap().to_canonical();
    String::from_utf8_lossy(&result.stdout).lines().map(address).collect()
}

/// Resolves as the static binary does, without the fallback to the C library.
async fn resolve(host: &str) -> BTreeSet<IpAddr> {
    let addresses = match parse_ip_literal(&format!("{host}:1")) {
        Some(address) => vec![address.ip()],
        None => super::resolve(host).await.unwrap_or_default(),
    };
    addresses.iter().map(IpAddr::to_canonical).collect()
}

fn directives<'a>(scenario: &'a str, keyword: &'a str) -> impl Iterator<Item = &'a str> {
    scenario.lines().filter_map(move |line| line.strip_prefix(keyword)?.strip_prefix(' '))
}

fn command_stdout(program: &str, arguments: &[&str]) -> Option<String> {
    let result = Command::new(program).args(arguments).output().ok().filter(|result| result.status.success())?;
    String::from_utf8(result.stdout).ok()
}

/// Writes directly to stderr to bypass the test harness's output capture.
fn report_skipped(reason: &str) {
    writeln!(std::io::stderr(), "SKIPPED: the comparison with glibc: {reason}").unwrap();
}
