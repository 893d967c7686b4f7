//! A cluster that cannot be used: every verb says the same of it, soon, with what to do next.

use std::net::TcpListener;

use crate::support::{Run, Server, leasehold, run};

fn at(endpoint: &str, arguments: &[&str]) -> Run {
    run(leasehold().args(arguments).args(["--endpoints", endpoint]))
}

fn unavailable(run: &Run, words: &[&str]) {
    assert!(run.code == 69 && run.stdout.is_empty(), "{run:?}");
    for word in words {
        assert!(run.stderr.contains(word), "{word}: {run:?}");
    }
}

#[test]
fn a_port_for_somebody_else_is_told_by_every_verb() {
    let server = Server::start();
    let log = std::fs::read_to_string(server.folder.path().join("log-1")).unwrap();
    let port = |name: &str| log.split_whitespace().find_map(|word| word.strip_prefix(name)).unwrap().to_owned();
    let words = ["not a Leasehold client port: use the node's --listen address"];
    for port in [port("http="), port("peer=")] {
        for verb in
            [&["get", "a"][..], &["acquire", "a"], &["watch"], &["cluster", "status"], &["cluster", "raise-level"]]
        {
            unavailable(&at(&port, verb), &words);
        }
    }
}

#[test]
fn a_name_without_an_address_is_told_soon() {
    for verb in [&["get", "a"][..], &["cluster", "status"]] {
        unavailable(&at("node.invalid:7400", verb), &["cannot resolve node.invalid:7400"]);
    }
}

/// A node that waits for others: nothing was ever done there.
#[test]
fn a_cluster_that_was_not_formed_has_done_nothing() {
    let server = Server::start_some_of(1, 3, &[]);
    let client = &server.endpoint;
    let words = ["cluster not formed yet", "nothing was changed"];
    for verb in [&["acquire", "a", "--timeout", "2s"][..], &["get", "a", "--timeout", "2s"]] {
        unavailable(&at(client, verb), &words);
    }
    unavailable(&at(client, &["watch", "--timeout", "1s"]), &words[..1]);
    let seen = at(client, &["get", "a", "--timeout", "2s", "-o", "json"]);
    let last: serde_json::Value = serde_json::from_str(seen.stderr.lines().last().unwrap()).unwrap();
    assert_eq!((&last["error"], &last["may_have_happened"]), (&"unavailable".into(), &false.into()), "{seen:?}");
    unavailable(&at(client, &["bench", "uncontended", "--seconds", "1"]), &["nothing was measured"]);
}

#[test]
fn the_variable_that_led_there_is_named() {
    let told = |variable: &str, value: &str| run(leasehold().args(["get", "a"]).env(variable, value));
    let refused = told("LEASEHOLD_ENDPOINTS", "node-1");
    assert!(
        refused.code == 64 && refused.stderr.contains("LEASEHOLD_ENDPOINTS: \"node-1\" has no port: use node-1:7400"),
        "{refused:?}"
    );
    let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    unavailable(&told("LEASEHOLD_ENDPOINTS", &format!("http://{closed}/")), &[&closed, "(from LEASEHOLD_ENDPOINTS)"]);
}

#[test]
fn a_variable_with_a_slip_in_its_name_is_told_the_right_one() {
    let server = Server::start();
    let ran = run(server.command(["ls"]).env("LEASEHOLD_NAMESPCE", "orders"));
    assert!(ran.code == 0 && ran.stderr.contains("did you mean LEASEHOLD_NAMESPACE?"), "{ran:?}");
    // Empty is what a script says that has not set its own.
    let ran = run(server.command(["acquire", "a", "--try", "--namespace", ""]).env("LEASEHOLD_NAMESPACE", "orders"));
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(server.run(["ls", "--namespace", "orders", "-o", "json"]).json()[0]["name"], "a");
}
