//! The flags of `serve`, and the variables that stand in for them.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::BoolishValueParser;
use leasehold_platform::settings::Secret;

use super::encryption::EncryptionArgs;
use super::node_id::NodeId;
use crate::command_line::Given;
use crate::logging::LogFormat;

/// Flags of `serve`. Each flag has a variable, too.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct ServeArgs {
    /// Config file (TOML): the same names as here, and the tables "tuning", "dapr" and "redis"
    #[arg(long, env = "LEASEHOLD_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Number of this node, from 1; no other node of the cluster has it. "hostname" takes it from the name of a pod:
    /// leasehold-0 is node 1
    #[arg(long, env = "LEASEHOLD_NODE_ID", value_name = "ID")]
    pub(super) node_id: Option<NodeId>,
    /// Folder for the data of this node; no other node may use it
    #[arg(long, env = "LEASEHOLD_DATA_DIR", value_name = "DIR")]
    pub(super) data_dir: Option<PathBuf>,
    /// Where clients connect (gRPC) (default: 127.0.0.1:7400)
    #[arg(long, env = "LEASEHOLD_LISTEN", value_name = "HOST:PORT")]
    pub(super) listen: Option<String>,
    /// Where peers connect (default: 127.0.0.1:7401)
    #[arg(long, env = "LEASEHOLD_PEER_LISTEN", value_name = "HOST:PORT")]
    pub(super) peer_listen: Option<String>,
    /// Where HTTP is served (default: 127.0.0.1:7402)
    #[arg(long, env = "LEASEHOLD_HTTP_LISTEN", value_name = "HOST:PORT")]
    pub(super) http_listen: Option<String>,
    /// Origins of web pages that may use the HTTP port, such as https://locks.example.org; pages of other sites are
    /// refused
    #[arg(long, env = "LEASEHOLD_HTTP_ORIGINS", value_name = "ORIGIN,…")]
    pub(super) http_origins: Option<String>,
    /// Password with which operators may take locks from their holders over HTTP, until the cluster requires tokens
    /// (default: none)
    #[arg(long, env = "LEASEHOLD_CONSOLE_PASSWORD", hide_env_values = true, value_name = "TEXT")]
    pub(super) console_password: Option<Secret>,
    /// File with the console password, which keeps it out of the process list (default: none)
    #[arg(long, env = "LEASEHOLD_CONSOLE_PASSWORD_FILE", value_name = "FILE")]
    pub(super) console_password_file: Option<PathBuf>,
    /// Where lock libraries written for Redis connect (default: nowhere; the usual port is 7403)
    #[arg(long, env = "LEASEHOLD_REDIS_LISTEN", value_name = "HOST:PORT")]
    pub(super) redis_listen: Option<String>,
    /// Where Redis clients reach this node; other nodes send them there (default: the redis-listen address; if that means
    /// every address, with the host of `advertise` or `peers`)
    #[arg(long, env = "LEASEHOLD_REDIS_ADVERTISE", value_name = "HOST:PORT")]
    pub(super) redis_advertise: Option<String>,
    /// All members with the addresses where their peers reach them: 1=HOST:PORT,2=HOST:PORT
    #[arg(long, env = "LEASEHOLD_PEERS", value_name = "ID=HOST:PORT,…")]
    pub(super) peers: Option<String>,
    /// Address of this node for clients, as `cluster status` shows it (default: the listen address; if that means every
    /// address, the host of `peers`)
    #[arg(long, env = "LEASEHOLD_ADVERTISE", value_name = "HOST:PORT")]
    pub(super) advertise: Option<String>,
    /// Form a new cluster once all peers say that they are new; harmless on a formed one. The clock must be right then:
    /// fencing tokens start from it
    #[arg(long, env = "LEASEHOLD_BOOTSTRAP", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", value_parser = BoolishValueParser::new())]
    pub(super) bootstrap: Option<bool>,
    /// Join a cluster that does not know this node yet; harmless on a member. A node that lost its data needs no flag
    #[arg(long, env = "LEASEHOLD_JOIN", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", value_parser = BoolishValueParser::new())]
    pub(super) join: Option<bool>,
    /// Found the cluster anew from this file of `cluster backup`, on this node alone; the others start with empty
    /// folders and join. Needs --bootstrap; harmless once that is done
    #[arg(long, env = "LEASEHOLD_RESTORE", value_name = "FILE")]
    pub(super) restore: Option<PathBuf>,
    /// Found the cluster anew, on this node alone, and grant nothing for so long: holders of a lost cluster may still
    /// believe in their locks (default with --restore: the longest time to live that the lost cluster allowed)
    #[arg(long, alias = "quiet", env = "LEASEHOLD_GRACE_PERIOD", value_name = "DUR",
          value_parser = leasehold_cli::args::duration)]
    pub(super) grace_period: Option<Duration>,
    /// All programs that held locks of the lost cluster are stopped; the same as --grace-period 0s
    #[arg(long, env = "LEASEHOLD_HOLDERS_STOPPED", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL", value_parser = BoolishValueParser::new(), conflicts_with = "grace_period")]
    pub(super) holders_stopped: Option<bool>,
    /// Offer a store of Dapr's lock API with this name, in the namespace "default", to every app
    #[arg(long, env = "LEASEHOLD_DAPR_STORE", value_name = "NAME")]
    pub(super) dapr_store: Option<String>,
    /// Support format levels only up to this one, to rehearse an upgrade (default: what this build supports)
    #[arg(long, env = "LEASEHOLD_LEVEL_MAX", value_name = "LEVEL")]
    pub(super) level_max: Option<u32>,
    /// Read and check all settings, print them, and start nothing
    #[arg(long)]
    pub(crate) check: bool,
    /// End when the process that started this one ends
    #[arg(long, hide = true)]
    pub(crate) end_with_parent: bool,
    /// A file that says how the clock runs, for tests: see `Clock::steered`
    #[arg(long, value_name = "FILE", hide = true)]
    pub(super) test_clock: Option<PathBuf>,
    /// Format of the log on stderr; LEASEHOLD_LOG filters it (default: text)
    #[arg(long, env = "LEASEHOLD_LOG_FORMAT", value_enum, ignore_case = true)]
    pub(super) log_format: Option<LogFormat>,
    #[command(flatten)]
    pub(super) encryption: EncryptionArgs,
    /// Which of these settings came from a flag, and which from a variable
    #[arg(skip)]
    pub(crate) given: Given,
}
