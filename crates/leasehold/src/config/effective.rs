//! Lists the effective settings for `serve --check`. Secrets are only counted.

use std::fmt::Display;

use leasehold_consensus::Tuning;
use leasehold_frontend::{DelWithoutOwnerCheck, RedisOptions, SetWithoutTtl};
use leasehold_platform::duration;
use leasehold_platform::net::PlaintextMode;
use leasehold_platform::settings::display_path;

use super::Settings;
use super::raw::RawSettings;
use crate::logging::LogFormat;

#[derive(Default)]
struct Listing(Vec<String>);

impl Settings {
    /// Returns one line per setting, after flags, environment variables, the config file and defaults were merged.
    pub(crate) fn list_effective(&self) -> String {
        let (Self { node, frontend, .. }, mut listing) = (self, Listing::default());
        listing.add("node-id", node.node_id);
        listing.add("data-dir", node.data_dir.display());
        listing.add("listen", &self.listen);
        listing.add("advertise", &node.client_address);
        listing.add("peer-listen", &self.peer_listen);
        listing.add("http-listen", &self.http_listen);
        listing.add_all("http-origins", &frontend.http_origins);
        listing.add_all("peers", node.peers.iter().map(|(id, address)| format!("{id}={address}")));
        listing.add("bootstrap", node.bootstrap);
        listing.add_all("rehearse-from", self.raw.rehearse_from.as_deref().map(display_path));
        listing.add("bootstrap-require-tokens", node.bootstrap_requires_tokens);
        listing.add_all("cluster-size-file", node.cluster_size_file.as_deref().map(display_path));
        listing.add("join", node.join);
        listing.add("level-max", node.level_max);
        listing.add("leader-priority", node.leader_priority);
        listing.add("log-format", if self.log_format == LogFormat::Json { "json" } else { "text" });
        listing.add("metrics-principals", frontend.metrics_principals);
        listing.add_all("console-password", frontend.console_password.as_ref().map(|_| "(hidden)"));
        let plaintext = frontend
            .security
            .as_ref()
            .map(|tls| if tls.plaintext == PlaintextMode::Allowed { "allow" } else { "deny" });
        listing.add("plaintext", plaintext.unwrap_or("allow (TLS is off)"));
        listing.add_encryption(&self.raw);
        listing.add_tuning(&node.tuning);
        listing.add_all("tuning.memory-mib", frontend.memory_max.map(|bytes| bytes >> 20));
        listing.add_all("redis.listen", &self.redis_listen);
        listing.add_all("redis.sentinel-listen", &self.sentinel_listen);
        listing.add_redis(&frontend.redis);
        let dapr = &frontend.dapr;
        listing
            .add_all("dapr.stores", dapr.stores.iter().map(|store| format!("{} in {}", store.name, store.namespace)));
        listing.add_all(
            "dapr.listeners",
            dapr.listeners.iter().flat_map(|listener| listener.grpc.iter().chain(&listener.http)),
        );
        listing.add_secrets("dapr.tokens", dapr.tokens.len());
        listing.0.join("\n")
    }
}

impl Listing {
    fn add(&mut self, key: &str, value: impl Display) {
        let value = value.to_string();
        self.0.push(format!("{key:<30} {}", if value.is_empty() { "(not set)" } else { &value }));
    }

    fn add_all(&mut self, key: &str, values: impl IntoIterator<Item = impl Display>) {
        self.add(key, values.into_iter().map(|value| value.to_string()).collect::<Vec<_>>().join(","));
    }

    fn add_secrets(&mut self, key: &str, count: usize) {
        self.add_all(key, (count > 0).then(|| format!("({count} hidden)")));
    }

    fn add_encryption(&mut self, raw: &RawSettings) {
        let RawSettings { secret_file, tls_names, tls_cert, tls_key, tls_ca, insecure, .. } = raw;
        self.add_all("secret-file", secret_file.as_deref().map(display_path));
        // `tls-names` takes effect only with `secret-file`, and `tls-ca` only with `tls-cert`.
        self.add_all("tls-names", secret_file.as_ref().and(tls_names.as_ref()));
        self.add_all("tls-cert", tls_cert.as_deref().map(display_path));
        self.add_all("tls-key", tls_key.as_deref().map(display_path));
        self.add_all("tls-ca", tls_cert.as_ref().and(tls_ca.as_deref()).map(display_path));
        self.add("insecure", insecure.unwrap_or_default());
    }

    fn add_tuning(&mut self, tuning: &Tuning) {
        self.add("tuning.heartbeat", duration::format(tuning.heartbeat));
        self.add("tuning.election-min", duration::format(tuning.election_min));
        self.add("tuning.election-max", duration::format(tuning.election_max));
        self.add("tuning.leader-wait-max", duration::format(tuning.leader_wait_max));
        self.add("tuning.checkpoint-interval", duration::format(tuning.checkpoint_interval));
        self.add("tuning.snapshot-entries", tuning.snapshot_entries);
        self.add("tuning.keep-entries", tuning.keep_entries);
        self.add("tuning.drift-max-ppm", tuning.drift_max_ppm);
        self.add("tuning.log-mib", tuning.log_bytes_max >> 20);
    }

    fn add_redis(&mut self, redis: &RedisOptions) {
        self.add_all("redis.advertise", &redis.advertise_address);
        self.add_all("redis.sentinel-advertise", &redis.sentinel_advertise_address);
        self.add("redis.namespace", &redis.namespace);
        self.add_secrets("redis.passwords", redis.passwords.len());
        let without_ttl = match redis.set_without_ttl {
            SetWithoutTtl::Reject => "refuse".to_owned(),
            SetWithoutTtl::Cap(cap) => format!("cap ({})", duration::format(cap)),
            SetWithoutTtl::Allow => "allow".to_owned(),
        };
        self.add("redis.set-without-ttl", without_ttl);
        let allows_del = redis.del_without_owner_check == DelWithoutOwnerCheck::Allow;
        self.add("redis.del-without-owner-check", if allows_del { "allow" } else { "refuse" });
        self.add_all("redis.connections-max", redis.connections_max);
    }
}
