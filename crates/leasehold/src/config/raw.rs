//! The flags of `serve` and their environment variables.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use leasehold_platform::settings::Secret;

use super::encryption::EncryptionArgs;
use super::node_id::NodeIdSetting;
use crate::command_line::SettingSources;
use crate::logging::LogFormat;

/// Flags of `serve`. Each flag has a variable, too.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct ServeArgs {
    /// Config file (TOML), with keys named after these flags, plus the tables "tuning", "dapr" and "redis"
    #[arg(long, env = "LEASEHOLD_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Unique id of this node, starting at 1. Use "hostname" to derive it from the hostname (leasehold-0 is node 1)
    #[arg(long, env = "LEASEHOLD_NODE_ID", value_name = "ID")]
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
    pub(super) metrics_principals: Option<bool>,
    /// Password that lets operators force-release locks over HTTP while access tokens are optional (default: none)
    #[arg(long, env = "LEASEHOLD_CONSOLE_PASSWORD", hide_env_values = true, value_name = "TEXT")]
    pub(super) console_password: Option<Secret>,
    /// Read the console password from this file, to keep it out of the process list (default: none)
    #[arg(long, env = "LEASEHOLD_CONSOLE_PASSWORD_FILE", value_name = "FILE")]
    pub(super) console_password_file: Option<PathBuf>,
    /// Listen address for Redis clients (default: disabled; the usual port is 7403)
    #[arg(long, env = "LEASEHOLD_REDIS_LISTEN", value_name = "HOST:PORT")]
    pub(super) redis_listen: Option<String>,
    /// Address that other nodes redirect Redis clients to (default: the redis-listen address, with a wildcard host
    /// replaced by the host from `advertise` or `peers`)
    #[arg(long, env = "LEASEHOLD_REDIS_ADVERTISE", value_name = "HOST:PORT")]
    pub(super) redis_advertise: Option<String>,
    /// Listen address for a dedicated Redis Sentinel port, which .NET clients need for failover (default: disabled; the
    /// usual port is 26379)
    #[arg(long, env = "LEASEHOLD_REDIS_SENTINEL_LISTEN", value_name = "HOST:PORT")]
    pub(super) redis_sentinel_listen: Option<String>,
    /// Address that other nodes announce for the Sentinel port (default: the redis-sentinel-listen address, with a
    /// wildcard host replaced by the host from `redis-advertise`)
    #[arg(long, env = "LEASEHOLD_REDIS_SENTINEL_ADVERTISE", value_name = "HOST:PORT")]
    pub(super) redis_sentinel_advertise: Option<String>,
    /// All members and their peer addresses: 1=HOST:PORT,2=HOST:PORT
    #[arg(long, env = "LEASEHOLD_PEERS", value_name = "ID=HOST:PORT,…")]
    pub(super) peers: Option<String>,
    /// Address advertised to clients and shown by `cluster status` (default: the listen address, with a wildcard host
    /// replaced by the host from `peers`)
    #[arg(long, env = "LEASEHOLD_ADVERTISE", value_name = "HOST:PORT")]
    pub(super) advertise: Option<String>,
    /// Form a new cluster without `cluster init`, once all peers report that they are new. Only a node that listens on
    /// loopback alone does so (default: true without `peers`)
    #[arg(long, env = "LEASEHOLD_BOOTSTRAP", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", value_parser = BoolishValueParser::new())]
    pub(super) bootstrap: Option<bool>,
    /// Whether a new cluster requires access tokens (default: true with TLS, which it requires). An existing cluster, or
    /// one that is restored from a backup, keeps its setting. Use the same value on all nodes
    #[arg(long, env = "LEASEHOLD_BOOTSTRAP_REQUIRE_TOKENS", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_name = "BOOL", value_parser = BoolishValueParser::new())]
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
    pub(super) join: Option<bool>,
    /// Leadership returns to the healthy voter with the highest priority, such as the node nearest to the clients
    /// (default: 0)
    #[arg(long, env = "LEASEHOLD_LEADER_PRIORITY", value_name = "NUMBER")]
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
    pub(super) level_max: Option<u32>,
    /// Validate and print the configuration, without starting the node. As root, also check that the service user can
    /// read its files
    #[arg(long)]
    pub(crate) check: bool,
    /// Kill this node when its parent exits, even if the node is frozen. The value is the parent's process id
    #[arg(long, hide = true, value_name = "PID", num_args = 0..=1)]
    pub(crate) end_with_parent: Option<Option<i32>>,
    /// Start a new session, so that neither the terminal nor the exit of the parent sends this node a signal
    #[arg(long, hide = true)]
    pub(crate) detach: bool,
    /// File that controls the clock, for tests only: see `Clock::from_control_file`
    #[arg(long, value_name = "FILE", hide = true)]
    pub(super) test_clock: Option<PathBuf>,
    /// File with the faults of the network, the disk and the clock, for tests only: see `FaultFollower`
    #[arg(long, value_name = "FILE", hide = true)]
    pub(super) test_faults: Option<PathBuf>,
    /// Format of the logs written to stderr; LEASEHOLD_LOG sets the log level (default: text)
    #[arg(long, env = "LEASEHOLD_LOG_FORMAT", value_enum, ignore_case = true)]
    pub(super) log_format: Option<LogFormat>,
    #[command(flatten)]
    pub(super) encryption: EncryptionArgs,
    /// Which of these settings came from a flag, and which from a variable
    #[arg(skip)]
    pub(crate) sources: SettingSources,
}
