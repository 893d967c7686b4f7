//! Uses a handle of `MutexService` that a release has issued, as a client does that holds a lock throughout an upgrade.

use serde_json::{Value, json};

use super::archive::{Archive, Nodes};
use crate::support::eventually;

const LOCK: &str = "a-mutex";

/// Sends the handle to a node, and asserts the status of the response. Like a client, it repeats the call while that
/// node has no leader.
fn assert_status(nodes: &Nodes, id: u64, call: &str, handle: &Value, status: u16) {
    let request = json!({ "handle": handle });
    let mut response = String::new();
    eventually("the node has a leader", || {
        response = nodes.post_at(id, &format!("/v1/mutex/{call}"), &request).unwrap();
        !response.starts_with("HTTP/1.1 503 ")
    });
    assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{call} at node {id}: {response}");
}

pub(super) fn handle_renews_and_unlocks(archive: &Archive) {
    let grant: Value = serde_json::from_str(&archive.read("three-mutex.json")).unwrap();
    let handle = &grant["handle"];
    let mut nodes = archive.prepare_cluster("three");
    nodes.start();
    let holders = || nodes.run_at(1, &["get", LOCK, "-o", "json"]).expect_success().json()["holders"].clone();
    assert_eq!(holders()[0]["renewed"], false);

    for id in 1..=3 {
        assert_status(&nodes, id, "renew", handle, 200);
    }
    let holder = &holders()[0];
    assert_eq!(holder["token"], grant["fencing_token"]);
    assert_eq!(holder["renewed"], true);

    assert_status(&nodes, 2, "unlock", handle, 200);
    assert_eq!(holders(), json!([]));
    assert_status(&nodes, 3, "renew", handle, 410);
}
