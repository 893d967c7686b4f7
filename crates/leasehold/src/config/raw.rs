//! Declares the settings of `serve`.
//!
//! One field declares all three forms of a setting: clap derives the flag and the variable from it, and serde the key
//! in the config file. Give the field an `Option` type and no clap default, because a default would override the file.
//!
//! - `#[serde(skip)]` marks a flag that has no key, such as `--check`.
//! - `#[arg(skip)]` marks a key or a table that has no flag.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use leasehold_platform::settings::Secret;
use serde::Deserialize;

use super::dapr::FileDapr;
use super::encryption::PlaintextPolicy;
use super::lenient;
use super::node_id::NodeIdSetting;
use super::redis::FileRedis;
use super::tuning::FileTuning;
use crate::logging::LogFormat;

/// The settings as they were written, before defaults and validation.
#[derive(Debug, Default, clap::Args, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct RawSettings {
    /// Config file (TOML), with keys named after these flags, plus the tables "tuning", "dapr" and "redis"
    #[arg(long, env = "LEASEHOLD_CONFIG", value_name = "FILE")]
    #[serde(skip)]
    pub(crate) config: Option<PathBuf>,
    /// Unique id of this node, starting at 1. Use "hostname" to derive it from the hostname (leasehold-0 is node 1)
    #[arg(long, env = "LEASEHOLD_NODE_ID", value_name = "ID")]
    #[serde(deserialize_with = "lenient::node_id")]
    pub(super) node_id: Option<NodeIdSetting>,
    /// Data directory of this node; must not be shared with another node
    #[arg(long, env = "LEASEHOLD_DATA_DIR", value_name = "DIR")]
    pub(super) data_dir: Option<PathBuf>,
    /// Listen address for gRPC clients (default: 127.0.0.1:7400)
    #[arg(long, env = "LEASEHOLD_LISTEN", value_name = "HOST:PORT")]
    pub(super) listen: Option<String>,
    /// Listen address for peers (default: 127.0.0.1:7401)
    #[arg(long, env = "LEASEHOLD_PEER_LISTEN", value_name = "HOST:PORT")]
    pub(super) peer_listen: Option<String>,
    /// Listen address for HTTP (default: 127.0.0.1:7402)
    #[arg(long, env = "LEASEHOLD_HTTP_LISTEN", value_name = "HOST:PORT")]
    pub(super) http_listen: Option<String>,
    /// Web origins allowed to use the HTTP port, such as https://locks.example.org; other sites are rejected
    #[arg(long, env = "LEASEHOLD_HTTP_ORIGINS", value_name = "ORIGIN,…")]
    pub(super) http_origins: Option<String>,
    /// Export calls by principal. Their names become visible in /metrics, which needs no token
    #[arg(long, env = "LEASEHOLD_METRICS_PRINCIPALS", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_name = "BOOL", value_parser = BoolishValueParser::new())]
    #[serde(deserialize_with = "lenient::boolean")]
    pub(super) metrics_principals: Option<bool>,
    /// Password that lets operators force-release locks over HTTP while access tokens are optional (default: none)
    #[arg(long, env = "LEASEHOLD_CONSOLE_PASSWORD", hide_env_values = true, value_name = "TEXT")]
    #[serde(deserialize_with = "lenient::secret")]
    pub(super) console_password: Option<Secret>,
    /// Read the console password from this file, to keep it out of the process list (default: none)
    #[arg(long, env = "LEASEHOLD_CONSOLE_PASSWORD_FILE", value_name = "FILE")]
    pub(super) console_password_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) redis: FileRedis,
    /// All members and their peer addresses: 1=HOST:PORT,2=HOST:PORT
    #[arg(long, env = "LEASEHOLD_PEERS", value_name = "ID=HOST:PORT,…")]
    #[serde(deserialize_with = "lenient::peers")]
    pub(super) peers: Option<String>,
    /// Address advertised to clients and shown by `cluster status` (default: the listen address, with a wildcard host
    /// replaced by the host from `peers`)
    #[arg(long, env = "LEASEHOLD_ADVERTISE", value_name = "HOST:PORT")]
    pub(super) advertise: Option<String>,
    /// Form a new cluster without `cluster init`, once all peers report that they are new. Only a node that listens on
    /// loopback alone does so (default: true without `peers`)
    #[arg(long, env = "LEASEHOLD_BOOTSTRAP", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", value_parser = BoolishValueParser::new())]
    #[serde(deserialize_with = "lenient::boolean")]
    pub(super) bootstrap: Option<bool>,
    /// Whether a new cluster requires access tokens (default: true with TLS, which it requires). An existing cluster, or
    /// one that is restored from a backup, keeps its setting. Use the same value on all nodes
    #[arg(long, env = "LEASEHOLD_BOOTSTRAP_REQUIRE_TOKENS", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_name = "BOOL", value_parser = BoolishValueParser::new())]
    #[serde(deserialize_with = "lenient::boolean")]
    pub(super) bootstrap_require_tokens: Option<bool>,
    /// Rehearse a restore from this `cluster backup` file: the new cluster cannot affect the one that was backed up. Set
    /// it on all nodes of the rehearsal. Nodes that listen beyond loopback wait for `cluster init`
    #[arg(long, env = "LEASEHOLD_REHEARSE_FROM", value_name = "FILE")]
    pub(super) rehearse_from: Option<PathBuf>,
    /// File with the number of nodes, which may change at any time. A node with a higher id and this node's DNS domain
    /// is removed from the cluster once it stops (default: none)
    #[arg(long, env = "LEASEHOLD_CLUSTER_SIZE_FILE", value_name = "FILE")]
    pub(super) cluster_size_file: Option<PathBuf>,
    /// Join an existing cluster as a new member; no effect if this node is already a member. Not needed for a node that
    /// lost its data
    #[arg(long, env = "LEASEHOLD_JOIN", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", value_parser = BoolishValueParser::new())]
    #[serde(deserialize_with = "lenient::boolean")]
    pub(super) join: Option<bool>,
    /// Leadership returns to the healthy voter with the highest priority, such as the node nearest to the clients
    /// (default: 0)
    #[arg(long, env = "LEASEHOLD_LEADER_PRIORITY", value_name = "NUMBER")]
    #[serde(deserialize_with = "lenient::number")]
    pub(super) leader_priority: Option<u32>,
    /// Serve a Dapr lock store with this name to all apps, in the namespace "default"
    #[arg(long, env = "LEASEHOLD_DAPR_STORE", value_name = "NAME")]
    pub(super) dapr_store: Option<String>,
    /// App id for calls to dapr-store that send none, as the Dapr SDKs do. Use the one that the application's sidecars
    /// have (default: reject such calls, or "default" in a cluster that was formed before format level 9)
    #[arg(long, env = "LEASEHOLD_DAPR_APP_ID", value_name = "ID")]
    pub(super) dapr_app_id: Option<String>,
    /// Highest format level to support, for rehearsing an upgrade (default: the highest this build supports)
    #[arg(long, env = "LEASEHOLD_LEVEL_MAX", value_name = "LEVEL")]
    #[serde(deserialize_with = "lenient::number")]
    pub(super) level_max: Option<u32>,
    /// Validate and print the configuration, without starting the node. As root, also check that the service user can
    /// read its files
    #[arg(long)]
    #[serde(skip)]
    pub(crate) check: bool,
    /// Kill this node when its parent exits, even if the node is frozen. The value is the parent's process id
    #[arg(long, hide = true, value_name = "PID", num_args = 0..=1)]
    #[serde(skip)]
    pub(crate) end_with_parent: Option<Option<i32>>,
    /// File that controls the clock, for tests only: see `Clock::from_control_file`
    #[arg(long, value_name = "FILE", hide = true)]
    #[serde(skip)]
    pub(super) test_clock: Option<PathBuf>,
    /// File with the faults of the network, the disk and the clock, for tests only: see `FaultFollower`
    #[arg(long, value_name = "FILE", hide = true)]
    #[serde(skip)]
    pub(super) test_faults: Option<PathBuf>,
    /// Format of the logs written to stderr; LEASEHOLD_LOG sets the log level (default: text)
    #[arg(long, env = "LEASEHOLD_LOG_FORMAT", value_enum, ignore_case = true)]
    #[serde(deserialize_with = "lenient::keyword")]
    pub(super) log_format: Option<LogFormat>,
    /// File with the cluster secret from `leasehold secret`; enables TLS on all ports. Use the same file on every node
    // The variable may contain the secret itself, so the help must not show its value.
    #[arg(long, env = "LEASEHOLD_SECRET_FILE", hide_env_values = true, value_name = "FILE")]
    pub(super) secret_file: Option<PathBuf>,
    /// Whether to accept connections without TLS (default: deny for a new node or one that was first started with deny,
    /// otherwise allow)
    #[arg(long, env = "LEASEHOLD_PLAINTEXT", value_enum, ignore_case = true)]
    #[serde(deserialize_with = "lenient::keyword")]
    pub(super) plaintext: Option<PlaintextPolicy>,
    /// Extra names and addresses for this node's certificate, such as those of load balancers
    #[arg(long, env = "LEASEHOLD_TLS_NAMES", value_name = "NAME,…")]
    pub(super) tls_names: Option<String>,
    /// Node certificate from your own CA (PEM), instead of --secret-file; must include a DNS name such as node-1
    #[arg(long, env = "LEASEHOLD_TLS_CERT", value_name = "FILE")]
    pub(super) tls_cert: Option<PathBuf>,
    /// Private key for --tls-cert (PEM)
    #[arg(long, env = "LEASEHOLD_TLS_KEY", value_name = "FILE")]
    pub(super) tls_key: Option<PathBuf>,
    /// CA certificate for verifying the other nodes (PEM)
    #[arg(long, env = "LEASEHOLD_TLS_CA", value_name = "FILE")]
    pub(super) tls_ca: Option<PathBuf>,
    /// Start without TLS although other machines can reach the node. Anyone who reaches its ports then controls the
    /// cluster
    #[arg(long, env = "LEASEHOLD_INSECURE", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", value_parser = BoolishValueParser::new())]
    #[serde(deserialize_with = "lenient::boolean")]
    pub(super) insecure: Option<bool>,
    #[arg(skip)]
    pub(super) tuning: FileTuning,
    #[arg(skip)]
    pub(super) dapr: FileDapr,
}
