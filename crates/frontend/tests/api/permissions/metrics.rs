//! Which names a client sees in `/metrics`.

use leasehold_proto::v1;
use leasehold_state_machine::{ChangeAccess, Role, Setting, TrackedPattern};

use super::client::Client;
use crate::server::{Server, acquire_request, eventually};

async fn scrape(client: &Client<'_>) -> String {
    client.call_http("/metrics", None).await.unwrap()
}

/// Returns the name and labels of each series that has the label `namespace`, sorted.
fn namespace_series(page: &str) -> Vec<&str> {
    let lines = page.lines().filter(|line| line.contains("namespace=\""));
    let mut series: Vec<_> = lines.map(|line| line.rsplit_once(' ').unwrap().0).collect();
    series.sort_unstable();
    series
}

#[tokio::test]
async fn names_need_a_token_for_their_namespace_and_no_series_is_dropped() {
    let server = Server::start().await;
    for (namespace, name) in [("billing", "payout/acme"), ("payroll", "payout/alice")] {
        let pattern = TrackedPattern { namespace: namespace.into(), pattern: "payout/*".into(), ..Default::default() };
        server.set(Setting::Tracked(pattern)).await;
        server.acquire_now(v1::AcquireRequest { namespace: namespace.into(), ..acquire_request(name, None) }).await;
    }
    eventually("both locks are tracked", || server.node.state().tracked_locks().count() == 2).await;
    let anonymous = Client::anonymous(&server);
    let all = Client::with_new_token(&server, "prometheus", Role::Read, "*").await;
    let team = Client::with_new_token(&server, "team", Role::Read, "billing").await;
    let revoked = Client::with_new_token(&server, "former", Role::Read, "*").await;
    server.change_access(ChangeAccess::Revoke { name: "former".into() }).await;
    assert!(scrape(&anonymous).await.contains("lock=\"payout/acme\""), "tokens are not required yet");
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;

    let labels = async |client: &Client<'_>| {
        let listed: v1::ListMetricsLabelsResponse =
            client.call_grpc("ClusterService/ListMetricsLabels", ()).await.unwrap();
        listed.labels
    };
    let (own_labels, labels) = (labels(&team).await, labels(&all).await);
    assert_eq!(own_labels, labels[..3], "the namespace, its pattern and its lock");
    let named = scrape(&all).await;
    for client in [&anonymous, &revoked] {
        let mut page = scrape(client).await;
        assert!(["billing", "payroll", "payout"].iter().all(|name| !page.contains(name)), "{page}");
        for v1::MetricsLabel { namespace, name, label } in &labels {
            page = page.replace(label, if name.is_empty() { namespace } else { name });
        }
        assert_eq!(namespace_series(&page), namespace_series(&named));
    }
    let page = scrape(&team).await;
    assert!(page.contains("namespace=\"billing\",lock=\"payout/acme\""), "{page}");
    assert!(!page.contains("payroll") && !page.contains("alice"), "{page}");
}
