//! The lines of `cluster status` about TLS and cluster secrets.

use leasehold_client::NodeStatus;
use leasehold_json::SecretRotation;

use super::group_nodes_by;

/// Reported instead of a secret's name by a node that uses a certificate from a custom CA.
const CUSTOM_CA_NAME: &str = "own";

/// Summarizes which nodes use TLS. Returns `None` if none does and all have loopback addresses.
pub(super) fn encryption_summary(nodes: &[NodeStatus]) -> Option<String> {
    let groups = group_nodes_by(nodes, |node| node.encryption.as_str());
    if groups.keys().all(|encryption| *encryption == "required") {
        return (!groups.is_empty()).then(|| "all connections are encrypted".to_owned());
    }
    if !groups.contains_key("optional") && !groups.contains_key("required") {
        let is_exposed =
            nodes.iter().any(|node| !node.address.starts_with("127.") && !node.address.starts_with("[::1]"));
        return is_exposed.then(|| "connections are not encrypted".to_owned());
    }
    let describe = |(encryption, nodes): (&&str, &String)| match *encryption {
        "required" => None,
        "optional" => Some(format!("plaintext also allowed: {nodes}")),
        _ => Some(format!("no TLS: {nodes}")),
    };
    Some(groups.iter().filter_map(describe).collect::<Vec<_>>().join("; "))
}

/// Summarizes which secrets each node uses and trusts, and whether the next rotation step can begin. Returns `None` if
/// no node has a secret.
pub(super) fn secrets_summary(nodes: &[NodeStatus]) -> Option<String> {
    if nodes.iter().flat_map(|node| &node.secrets).all(|secret| secret == CUSTOM_CA_NAME) {
        return None;
    }
    let name = |node: &NodeStatus| match node.secrets.as_slice() {
        [] if node.encryption == "none" => "no secret".to_owned(),
        [] => "secret unknown".to_owned(),
        [own] if own == CUSTOM_CA_NAME => "custom certificate".to_owned(),
        [used] => format!("secret {used}"),
        [used, trusted @ ..] => format!("secret {used}, also trusts {}", trusted.join(", ")),
    };
    let groups = group_nodes_by(nodes, name);
    let summary: Vec<String> = groups.iter().map(|(secret, nodes)| format!("{nodes}: {secret}")).collect();
    let advice = match SecretRotation::from_nodes(nodes) {
        None => "",
        Some(SecretRotation::InProgress) => ". Give all nodes the same secret file before the next rotation step",
        Some(SecretRotation::Done) => {
            ". Start the next rotation step once all clients have the ca.pem that `leasehold secret ca` prints for \
             both secrets"
        }
    };
    Some(summary.join("; ") + advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encryption_summary_reports_nodes_that_allow_plaintext() {
        let summary = |address: &str, encryptions: &[&str]| {
            let node = |(id, encryption): (u64, &&str)| {
                let (address, encryption) = (address.to_owned(), (*encryption).to_owned());
                NodeStatus { id, up: true, address, encryption, ..Default::default() }
            };
            encryption_summary(&(1..).zip(encryptions).map(node).collect::<Vec<_>>()).unwrap_or_default()
        };
        assert_eq!(summary("127.0.0.1:7400", &["none", "none"]), "");
        assert_eq!(summary("10.0.0.1:7400", &["none", ""]), "connections are not encrypted");
        assert_eq!(summary("10.0.0.1:7400", &["required", "required"]), "all connections are encrypted");
        let mixed = summary("10.0.0.1:7400", &["optional", "none", "required", "optional"]);
        assert_eq!(mixed, "no TLS: node 2; plaintext also allowed: nodes 1, 4");
    }

    /// Builds one node per item. `-` is a node that is down, and `?` is one whose build does not report its secrets.
    fn nodes_with_secrets(secrets: &[&str]) -> Vec<NodeStatus> {
        let node = |(id, secrets): (u64, &&str)| {
            let known = secrets.split(' ').filter(|name| !["-", "?"].contains(name)).map(str::to_owned).collect();
            let encryption = "required".to_owned();
            NodeStatus { id, up: *secrets != "-", encryption, secrets: known, ..Default::default() }
        };
        (1..).zip(secrets).map(node).collect()
    }

    #[test]
    fn secrets_summary_groups_nodes_by_secret() {
        let summary = |names: &[&str]| secrets_summary(&nodes_with_secrets(names)).unwrap_or_default();
        assert_eq!(summary(&["own", "own"]), "");
        assert_eq!(summary(&["?", "?"]), "");
        assert_eq!(summary(&["a", "a"]), "nodes 1, 2: secret a");
        let done = "nodes 1, 2: secret a, also trusts b. Start the next rotation step once all clients have the \
             ca.pem that `leasehold secret ca` prints for both secrets";
        assert_eq!(summary(&["a b", "a b"]), done);
        let open = summary(&["a b", "a", "?"]);
        assert!(
            open.starts_with("node 2: secret a; node 1: secret a, also trusts b; node 3: secret unknown. Give"),
            "{open}"
        );
    }
}
