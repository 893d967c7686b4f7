//! Tests that every subcommand reports an unusable cluster promptly and consistently, with advice on what to do next.

use std::net::TcpListener;

use crate::support::{Cluster, RunOutput, free_address, leasehold, run};

fn run_against(endpoint: &str, arguments: &[&str]) -> RunOutput {
    run(leasehold().args(arguments).args(["--endpoints", endpoint]))
}

fn assert_unavailable(run: &RunOutput, fragments: &[&str]) {
    assert!(run.code == 69 && run.stdout.is_empty(), "{run:?}");
    for word in fragments {
        assert!(run.stderr.contains(word), "{word}: {run:?}");
    }
}

#[test]
fn commands_report_when_endpoint_is_not_client_port() {
    let cluster = Cluster::start();
    let words = ["not a Leasehold client port: use the node's --listen address"];
    for port in &cluster.listen_addresses()[1..] {
        for subcommand in
            [&["get", "a"][..], &["acquire", "a"], &["watch"], &["cluster", "status"], &["cluster", "raise-level"]]
        {
            assert_unavailable(&run_against(port, subcommand), &words);
        }
    }
}

#[test]
fn unresolvable_hostname_is_reported() {
    for subcommand in [&["get", "a"][..], &["cluster", "status"]] {
        assert_unavailable(&run_against("node.invalid:7400", subcommand), &["cannot resolve node.invalid:7400"]);
    }
}

/// The kernel accepts connections for a stopped process, as it does for this listener.
#[test]
fn hung_node_is_reported_while_the_command_keeps_trying() {
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let output = run_against(&hung.local_addr().unwrap().to_string(), &["get", "a", "--timeout", "6s"]);
    assert_unavailable(&output, &["the process may be stopped or overloaded. Still trying"]);
}

/// The node is still waiting for its peers, so no request can have taken effect.
#[test]
fn unformed_cluster_error_reports_that_nothing_changed() {
    let cluster = Cluster::start_subset(1, 3, &[]);
    let client = &cluster.endpoints;
    let words = ["cluster not formed yet", "nothing was changed"];
    for subcommand in [&["acquire", "a", "--timeout", "2s"][..], &["get", "a", "--timeout", "2s"]] {
        assert_unavailable(&run_against(client, subcommand), &words);
    }
    assert_unavailable(&run_against(client, &["watch", "--timeout", "1s"]), &words[..1]);
    let output = run_against(client, &["get", "a", "--timeout", "2s", "-o", "json"]);
    let last: serde_json::Value = serde_json::from_str(output.stderr.lines().last().unwrap()).unwrap();
    assert_eq!((&last["error"], &last["may_have_happened"]), (&"unavailable".into(), &false.into()), "{output:?}");
    assert_unavailable(&run_against(client, &["bench", "uncontended", "--seconds", "1"]), &["nothing was measured"]);
}

#[test]
fn endpoint_error_names_environment_variable() {
    let get_with = |variable: &str, value: &str| run(leasehold().args(["get", "a"]).env(variable, value));
    let rejected = get_with("LEASEHOLD_ENDPOINTS", "node-1");
    assert!(
        rejected.code == 64 && rejected.stderr.contains("LEASEHOLD_ENDPOINTS: \"node-1\" has no port: use node-1:7400"),
        "{rejected:?}"
    );
    let closed = free_address();
    assert_unavailable(
        &get_with("LEASEHOLD_ENDPOINTS", &format!("http://{closed}/")),
        &[&closed, "(from LEASEHOLD_ENDPOINTS)"],
    );
}

#[test]
fn misspelled_variable_warns_and_empty_namespace_flag_is_ignored() {
    let cluster = Cluster::start();
    let output = run(cluster.command(["ls"]).env("LEASEHOLD_NAMESPCE", "orders"));
    assert!(output.code == 0 && output.stderr.contains("did you mean LEASEHOLD_NAMESPACE?"), "{output:?}");
    let output = run(cluster.command(["lock", "a", "--", "true"]).env("LEASEHOLD_NAMESPCE", "orders"));
    assert_eq!(output.stderr.matches("did you mean LEASEHOLD_NAMESPACE?").count(), 1, "{output:?}");
    // A script passes an empty namespace if its own variable is unset.
    let output =
        run(cluster.command(["acquire", "a", "--try", "--namespace", ""]).env("LEASEHOLD_NAMESPACE", "orders"));
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(cluster.run(["ls", "--namespace", "orders", "-o", "json"]).json()[0]["name"], "a");
}
