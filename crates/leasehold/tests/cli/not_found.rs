//! Tests that a command which finds nothing reports where it has searched.

use crate::access::SecuredCluster;

#[test]
fn empty_result_names_its_namespace_and_readable_namespaces_with_the_lock() {
    let fixture = SecuredCluster::start();
    let token = fixture.grant("oncall", "default,billing,reports");
    for (name, namespace) in [("payroll", "billing"), ("payroll", "secret"), ("payroll-2", "reports")] {
        fixture.cluster.run(["acquire", name, "--namespace", namespace, "--ttl", "1h"]).expect_success();
    }
    let run = |line: &str| fixture.run(Some(&token), &line.split(' ').collect::<Vec<_>>());
    let by_name = r#"; a lock with this name is in namespace "billing" (see --namespace)"#;
    for (line, code, hint) in [
        ("get payroll", 0, by_name),
        ("history payroll", 0, by_name),
        ("observe payroll --once", 0, by_name),
        ("check payroll 7", 65, by_name),
        ("renew payroll 7", 65, by_name),
        ("release payroll 7", 76, by_name),
        ("set-value payroll 7 x --version 0", 65, by_name),
        ("convert payroll 7 --to shared", 65, by_name),
        ("ls pay", 0, r#"; there are some in namespaces "billing", "reports" (see --namespace)"#),
        ("ls --longest-wait", 0, "\n"),
        ("ls --held-longer-than 1h", 0, "\n"),
        ("get other", 0, "\n"),
        ("session ls", 0, " (see --namespace)"),
    ] {
        let output = run(line);
        let (_, rest) =
            output.stderr.split_once(r#" in namespace "default""#).unwrap_or_else(|| panic!("{line}: {output:?}"));
        assert!(output.code == code && rest.contains(hint), "{line}: {output:?}");
        assert!(!rest.contains("secret") && rest.contains("billing") == hint.contains("billing"), "{line}: {output:?}");
        assert!(!output.stdout.contains("billing"), "{line}: {output:?}");
    }
    let forced = fixture.cluster.run(["force-release", "payroll", "7", "--reason", "stuck"]).expect_success();
    assert!(forced.stderr.contains(r#"in namespaces "billing", "secret""#), "{forced:?}");
    // A token that was valid in this namespace shows that the namespace is the right one.
    let ended = fixture.cluster.acquire("payroll").0;
    fixture.cluster.run(["release", "payroll", &ended]).expect_success();
    for subcommand in ["check", "release"] {
        let stderr = fixture.cluster.run([subcommand, "payroll", &ended]).stderr;
        assert!(stderr.contains("released") && !stderr.contains("billing"), "{subcommand}: {stderr}");
    }
    for line in ["get payroll -o json", "ls -o json"] {
        assert_eq!(run(line).expect_success().stderr, "", "{line}");
    }
}
