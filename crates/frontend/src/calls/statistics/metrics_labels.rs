//! Provides the key of the opaque labels in `/metrics`, and lists the labels for clients that may read the names.
//!
//! Alerts compare series across nodes and over time, so every node must use the same key, and keep it. Each node can
//! derive a key from the cluster secret, but that key changes with the secret, and differs between nodes that have their
//! own certificates. The first node that needs the key therefore stores its own in the state, and all nodes use that
//! one. Below [`LEVEL_METRICS_KEY`], each node uses the key that it derives.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Duration;

use leasehold_consensus::ReadPacer;
use leasehold_consensus::clock::deadline_after;
use leasehold_platform::random;
use leasehold_proto::v1;
use leasehold_state_machine::{ChangeSetting, LEVEL_METRICS_KEY, Operation, Principal, Setting};
use rand::RngExt as _;

use super::Statistics;
use crate::auth::ClientContext;
use crate::calls::context::{ALL_NAMESPACES, CallTiming};
use crate::calls::listing::ListScope;
use crate::error::CallResult;
use crate::metrics::limit_use::{REPORTED_NAMESPACES_MAX, fullest_namespaces};
use crate::metrics::names::{LabelKey, NameFilter};
use crate::metrics::tracked::read_tracked_locks;

const KEY_PURPOSE: &str = "leasehold metrics labels";
/// How long a scrape waits for the key to be stored. A scrape must succeed while the cluster cannot write.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);

/// For a node that was restarted without TLS in a cluster that requires tokens, and so has nothing to derive a key from.
static RANDOM_KEY: LazyLock<[u8; 32]> = LazyLock::new(|| random::rng().random());

impl Statistics {
    /// Returns the filter for a scrape by `client`.
    pub(crate) async fn metrics_name_filter(&self, client: ClientContext) -> NameFilter<'_> {
        NameFilter::new(self.context.node(), client.principal, self.label_key().await)
    }

    pub(crate) async fn list_metrics_labels(
        &self,
        message: v1::ListMetricsLabelsRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ListMetricsLabelsResponse> {
        self.context.prepare_read(false, time, &client, ALL_NAMESPACES).await?;
        let namespace_filter = Some(message.namespace.as_str()).filter(|namespace| !namespace.is_empty());
        let scope = ListScope { client, namespace_filter };
        scope.authorize(&self.context.state())?;
        let Some(key) = self.label_key().await else { return Ok(v1::ListMetricsLabelsResponse::default()) };
        let namespaces: Vec<String> = match namespace_filter {
            Some(namespace) => vec![namespace.to_owned()],
            None => {
                let fullest = fullest_namespaces(self.context.node(), REPORTED_NAMESPACES_MAX, |_| true).await;
                fullest.iter().map(|usage| usage.namespace.to_string()).collect()
            }
        };
        let tracked = self.context.state().tracked_lock_names();
        let locks = read_tracked_locks(self.context.node(), &tracked, |_, lock| {
            lock.has_metrics().then(|| (lock.namespace.to_owned(), lock.name.to_owned()))
        });
        let mut all = locks.await;
        {
            let state = self.context.state();
            let patterns = state.tracked_patterns().map(|(pattern, ..)| pattern).filter(|it| !it.without_metrics);
            all.extend(patterns.map(|pattern| (pattern.namespace.clone(), pattern.pattern.clone())));
            all.extend(namespaces.into_iter().map(|namespace| (namespace, String::new())));
            all.retain(|(namespace, _)| scope.includes(&state, namespace));
        }
        let with_namespace =
            |(namespace, name): (String, String)| [(namespace.clone(), String::new()), (namespace, name)];
        let names: BTreeSet<_> = all.into_iter().flat_map(with_namespace).collect();
        let (mut labels, mut pacer) = (Vec::new(), ReadPacer::default());
        for (namespace, name) in names {
            labels.push(v1::MetricsLabel { label: key.label(&namespace, &name), namespace, name });
            pacer.record_rows(1).await;
        }
        Ok(v1::ListMetricsLabelsResponse { labels })
    }

    /// Returns `None` if tokens are not required, because no name is hidden then.
    async fn label_key(&self) -> Option<LabelKey> {
        let (stored, level) = {
            let state = self.context.state();
            state.is_token_required().then(|| (state.metrics_key(), state.level()))?
        };
        if let Some(key) = stored {
            return Some(LabelKey(key));
        }
        let own =
            self.context.options().security.as_ref().map_or_else(|| *RANDOM_KEY, |it| it.tls.derive_key(KEY_PURPOSE));
        if level >= LEVEL_METRICS_KEY {
            // After a failure, the next scrape tries again.
            let _best_effort = tokio::time::timeout(STORE_TIMEOUT, Box::pin(self.propose_metrics_key(own))).await;
        }
        Some(LabelKey(self.context.state().metrics_key().unwrap_or(own)))
    }

    /// Stores `key` unless the cluster has one, and waits until this node has applied the result. Scrapes need no
    /// token, so a node makes only one proposal at a time.
    async fn propose_metrics_key(&self, key: [u8; 32]) {
        let _proposal = self.metrics_key_proposal.lock().await;
        if self.context.state().metrics_key().is_some() {
            return;
        }
        let deadline = deadline_after(STORE_TIMEOUT);
        let operation = Operation::ChangeSetting(ChangeSetting::Set(Setting::MetricsKey(key)));
        if self.context.node().submit_as(Some(Principal::ClusterSecret), operation, deadline).await.is_ok() {
            let _best_effort = self.context.node().read_barrier(deadline).await;
        }
    }
}
