//! The settings of `serve`. The order of precedence is flag, environment variable, config file, default.

mod addresses;
mod args;
mod console;
mod dapr;
mod diagnostics;
mod effective;
mod encryption;
mod error;
mod file;
mod lenient;
mod local_cluster;
mod members;
mod node_id;
mod raw;
mod redis;
mod test_faults;
mod tuning;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use leasehold_command_connection::args::ENDPOINT_DEFAULT;
use leasehold_consensus::clock::Clock;
use leasehold_consensus::storage::Storage;
use leasehold_consensus::{Backup, LEVEL_MAX, NodeOptions, belongs_to_cluster, read_cluster_size};
use leasehold_frontend::FrontendOptions;
use leasehold_platform::net::{Dialer, is_loopback};
use leasehold_platform::settings::{self, Secret, display_path};

pub(crate) use self::addresses::client_address;
use self::addresses::{
    ListenAddresses, parse_address, parse_optional_address, parse_origins, unreachable_peer_warning,
};
pub(crate) use self::args::ServeArgs;
pub(crate) use self::console::PASSWORD_FLAG_WARNING;
use self::encryption::is_exposed_in_plaintext;
pub(crate) use self::encryption::write_tls_only_marker;
pub(crate) use self::error::ConfigError;
use self::file::{parse_file, read_file};
pub(crate) use self::local_cluster::LocalClusterConfig;
use self::members::MemberSettings;
use self::node_id::NodeIdSetting;
use self::raw::RawSettings;
use crate::command_line::SettingSources;
use crate::logging::LogFormat;

/// The default client address. It is on loopback because an unconfigured node does not authenticate clients.
pub(crate) const LISTEN_DEFAULT: &str = ENDPOINT_DEFAULT;
pub(crate) const PEER_LISTEN_DEFAULT: &str = "127.0.0.1:7401";
pub(crate) const HTTP_LISTEN_DEFAULT: &str = "127.0.0.1:7402";
/// The Redis address of `dev`. `serve` has no default: its Redis listener is off unless configured.
pub(crate) const REDIS_LISTEN_DEV_DEFAULT: &str = "127.0.0.1:7403";

/// The settings of a node and its frontend.
#[derive(Debug)]
pub(crate) struct Settings {
    /// If no address to advertise is configured, `node.client_address` is empty and is later derived from the bound
    /// listener.
    pub(crate) node: NodeOptions,
    pub(crate) frontend: FrontendOptions,
    pub(crate) listen: String,
    pub(crate) peer_listen: String,
    pub(crate) http_listen: String,
    /// `None` disables the Redis listener.
    pub(crate) redis_listen: Option<String>,
    /// `None` disables the dedicated Sentinel listener.
    pub(crate) sentinel_listen: Option<String>,
    pub(crate) log_format: LogFormat,
    /// The merged settings from which the other fields were resolved.
    raw: Box<RawSettings>,
    /// The credential files and the systemd unit's config file, which the node reads at every start.
    pub(crate) files: Vec<PathBuf>,
    /// Warnings for the operator about how the settings were interpreted.
    pub(crate) warnings: Vec<String>,
}

impl Settings {
    /// Merges flags, environment variables (already in `args`), the config file and defaults, and validates the result.
    /// An error names the source of the invalid setting.
    pub(crate) fn load(args: ServeArgs) -> Result<Self, ConfigError> {
        let path = &args.flags.config;
        let text = path.as_deref().map(read_file).transpose()?.unwrap_or_default();
        let field = path.as_ref().map_or(String::new(), |path| format!("config file {}", display_path(path)));
        let mut raw = parse_file(&text, &field)?;
        args.override_file(&mut raw)?;
        let sources = &args.sources;
        let is_empty = text.lines().all(|line| line.trim().is_empty() || line.trim_start().starts_with('#'));
        Self::resolve(raw, sources).map_err(|error| {
            let location = match sources.variable_name(&error.field) {
                Some(variable) => format!("from environment variable {variable}"),
                None if sources.is_set_by_flag(&error.field) => return error,
                // Some errors name a `[tuning]` setting without the `tuning.` prefix, so try that too.
                None => match diagnostics::line_of_setting(&text, &error.field)
                    .or_else(|| diagnostics::line_of_setting(&text, &format!("tuning.{}", error.field)))
                {
                    Some(line) => format!("line {line} of the {field}"),
                    None if path.is_some() && is_empty => format!("the {field} is empty"),
                    None => return error,
                },
            };
            ConfigError::new(error.field, format!("{} ({location})", error.problem))
        })
    }

    /// Builds the settings for `dev`: a single node on the given addresses. The addresses and TLS settings in the
    /// config file are ignored.
    pub(crate) fn for_dev(
        path: Option<&Path>,
        data_dir: &Path,
        listen: [SocketAddr; 4],
        console_password: Option<Secret>,
    ) -> Result<Self, ConfigError> {
        let text = path.map(read_file).transpose()?.unwrap_or_default();
        Self::for_dev_from_text(path, &text, data_dir, listen, console_password)
    }

    /// Like [`Self::for_dev`], for a caller that needs the file's text, too. A pipe can be read only once.
    fn for_dev_from_text(
        path: Option<&Path>,
        text: &str,
        data_dir: &Path,
        listen: [SocketAddr; 4],
        console_password: Option<Secret>,
    ) -> Result<Self, ConfigError> {
        let field = path.map_or(String::new(), |path| format!("config file {}", display_path(path)));
        let mut raw = parse_file(text, &field)?;
        let [client, peer, http, redis] = listen;
        raw.node_id = Some(NodeIdSetting::Number(1));
        raw.peers = Some(format!("1={peer}"));
        raw.data_dir = Some(data_dir.to_owned());
        raw.listen = Some(client.to_string());
        raw.peer_listen = Some(peer.to_string());
        raw.http_listen = Some(http.to_string());
        raw.redis.listen = Some(redis.to_string());
        raw.advertise = None;
        raw.redis.advertise = None;
        raw.redis.sentinel_listen = None;
        raw.redis.sentinel_advertise = None;
        raw.cluster_size_file = None;
        raw.level_max = None;
        raw.rehearse_from = None;
        // `dev` has no TLS. Only a Dapr listener from the file can be on another address than loopback.
        raw.insecure = Some(true);
        raw.secret_file = None;
        raw.tls_cert = None;
        raw.tls_key = None;
        raw.plaintext = None;
        raw.bootstrap_require_tokens = None;
        if console_password.is_some() {
            raw.console_password = console_password;
            raw.console_password_file = None;
        }
        let mut settings = Self::resolve(raw, &SettingSources::default())?;
        // `dev` never waits for `cluster init`, even if it listens on all addresses of a container.
        settings.node.bootstrap = true;
        Ok(settings)
    }

    /// Returns the one-line summary that `serve --check` prints.
    pub(crate) fn summary(&self) -> String {
        let Self { node, listen, redis_listen, sentinel_listen, .. } = self;
        let redis = redis_listen.as_ref().map_or(String::new(), |address| format!(", Redis clients on {address}"));
        let redis =
            redis + &sentinel_listen.as_ref().map_or(String::new(), |address| format!(", Sentinel on {address}"));
        let (id, count, data_dir) = (node.node_id, node.peers.len(), node.data_dir.display());
        let backup = node.rehearse_from.as_ref().and_then(|backup| backup.as_ref().ok());
        let restore_summary = backup.map_or(String::new(), |backup| {
            format!(
                ". Will rehearse a restore of cluster {} from the backup dated {}",
                backup.cluster,
                backup.format_created_at()
            )
        });
        format!(
            "configuration OK: node {id} of {count}, data in {data_dir}, clients on {listen}{redis}{restore_summary}"
        )
    }

    /// Builds the settings from the contents of a config file alone.
    #[cfg(any(test, fuzzing))]
    pub(crate) fn from_text(text: &str) -> Result<Self, ConfigError> {
        Self::resolve(parse_file(text, "config file")?, &SettingSources::default())
    }

    /// Like `load`, but takes the parsed config file.
    #[cfg(test)]
    fn merge(args: ServeArgs, mut file: RawSettings) -> Result<Self, ConfigError> {
        args.override_file(&mut file)?;
        Self::resolve(file, &args.sources)
    }

    /// Applies the defaults, reads the files that the settings name, and validates the result.
    fn resolve(mut raw: RawSettings, sources: &SettingSources) -> Result<Self, ConfigError> {
        let mut warnings = sources.warnings.clone();
        let members = MemberSettings::resolve(&raw, sources, &mut warnings)?;
        let MemberSettings { node_id, data_dir, peers, is_standalone } = members;
        let own_peer_address = peers.get(&node_id).filter(|_| peers.len() > 1);
        let ListenAddresses { client: listen, peer: peer_listen, http: http_listen, redis: redis_listen, sentinel } =
            ListenAddresses::resolve(&raw, own_peer_address)?;
        warnings.extend(peers.iter().filter_map(|(id, address)| unreachable_peer_warning(*id, address, peers.len())));
        let installed_config = raw.config.iter().filter(|path| crate::service_user::is_unit_config(path));
        let files = installed_config.chain(raw.tls_files()).chain(&raw.console_password_file);
        let files = files.chain(raw.redis.password_files()).chain(raw.dapr.token_files()).cloned().collect();
        let advertise = parse_optional_address("advertise", raw.advertise.as_deref())?;
        raw.redis.advertise = parse_optional_address("redis-advertise", raw.redis.advertise.as_deref())?;
        raw.redis.sentinel_advertise =
            parse_optional_address("redis-sentinel-advertise", raw.redis.sentinel_advertise.as_deref())?;
        let memory_max = raw.tuning.memory_max()?;
        let dapr = raw.dapr.clone().resolve(raw.dapr_store.clone(), raw.dapr_app_id.clone(), &mut warnings)?;
        let dapr_addresses = dapr.listeners.iter().flat_map(|listener| listener.grpc.iter().chain(&listener.http));
        let listen_addresses = [&listen, &peer_listen, &http_listen]
            .into_iter()
            .chain(&redis_listen)
            .chain(&sentinel)
            .chain(dapr_addresses);
        let listen_addresses: Vec<&String> = listen_addresses.collect();
        let allows_plaintext = raw.insecure.unwrap_or_default();
        let advertised: Vec<&String> = raw.redis.advertise.iter().chain(&raw.redis.sentinel_advertise).collect();
        let security = raw.load_tls(&data_dir, &listen_addresses, &advertised, &mut warnings)?;
        let is_plaintext_exposed = !allows_plaintext && is_exposed_in_plaintext(security.as_ref(), &listen_addresses);
        let bootstrap_requires_tokens = raw.bootstrap_require_tokens.unwrap_or(security.is_some());
        if bootstrap_requires_tokens && security.is_none() {
            let problem = "requires TLS, as tokens do: set secret-file (generate one with `leasehold secret`)";
            return Err(ConfigError::new("bootstrap-require-tokens", problem));
        }
        let is_loopback_only = listen_addresses.iter().all(|address| is_loopback(address));
        if is_standalone {
            let effect = if is_loopback_only || belongs_to_cluster(&data_dir) {
                "running as a single-node cluster"
            } else {
                "beyond loopback, `cluster init` needs both, even for a single node"
            };
            warnings.push(format!("neither node-id nor peers is set: {effect}"));
        }
        // Empty nodes may replace a lost cluster whose clients still hold locks, which only an operator can determine.
        // That is likely if other machines can connect.
        let bootstrap = raw.bootstrap.unwrap_or(is_standalone || raw.rehearse_from.is_some()) && is_loopback_only;
        if let Some(path) = &raw.cluster_size_file {
            let invalid = |problem| ConfigError::new("cluster-size-file", format!("{} {problem}", display_path(path)));
            read_cluster_size(path).map_err(invalid)?;
        }
        let dialer = security.as_ref().map_or_else(Dialer::tcp, Dialer::between_peers);
        let mut node = NodeOptions {
            node_id,
            data_dir,
            // Peers connect to the address in `peers`. The listen address may differ, for example 0.0.0.0.
            peer_address: peers.get(&node_id).cloned().unwrap_or_default(),
            client_address: advertise.unwrap_or_default(),
            peers,
            bootstrap,
            rehearse_from: raw.rehearse_from.as_deref().map(read_backup),
            bootstrap_requires_tokens,
            cluster_size_file: raw.cluster_size_file.clone(),
            join: raw.join.unwrap_or_default(),
            level_max: raw.level_max.unwrap_or(LEVEL_MAX),
            leader_priority: raw.leader_priority.unwrap_or_default(),
            tuning: raw.tuning.clone().resolve()?,
            clock: match &raw.test_clock {
                Some(file) => {
                    Clock::from_control_file(file).map_err(|error| ConfigError::new("test-clock", error.to_string()))?
                }
                None => Clock::system(),
            },
            storage: Storage::on_disk(),
            dialer,
        };
        node.validate()?;
        if let Some(Err(problem)) = &node.rehearse_from {
            warnings.push(format!("rehearse-from: {problem}. This node cannot restore the cluster"));
        }
        warnings.extend(tokens_without_tls_warning(&node).filter(|_| security.is_none()));
        let own_addresses = [&node.peer_address, &node.client_address, &http_listen].into_iter().chain(advertised);
        let host_names = [raw.host_names(own_addresses), vec![leasehold_os::hostname()]].concat();
        let log_format = raw.log_format.unwrap_or_default();
        let redis = raw.redis.clone().resolve(&mut warnings)?;
        let http_origins = parse_origins(raw.http_origins.as_deref().unwrap_or_default())?;
        warnings.extend(sources.is_set_by_flag("console-password").then(|| PASSWORD_FLAG_WARNING.to_owned()));
        let console_password =
            console::read_password(raw.console_password.clone(), raw.console_password_file.as_deref())?;
        let console_password = console::validate_password(console_password, &mut warnings)?;
        let mut frontend = FrontendOptions {
            dapr,
            redis,
            memory_max,
            http_origins,
            host_names,
            metrics_principals: raw.metrics_principals.unwrap_or_default(),
            console_password,
            security,
            is_plaintext_exposed,
            is_exposed_without_peers: is_standalone && !is_loopback_only,
            ..FrontendOptions::default()
        };
        if let Some(file) = &raw.test_faults {
            test_faults::apply(file, &mut node, &mut frontend)?;
        }
        Ok(Self {
            node,
            frontend,
            listen,
            peer_listen,
            http_listen,
            redis_listen,
            sentinel_listen: sentinel,
            log_format,
            raw: Box::new(raw),
            files,
            warnings,
        })
    }
}

fn read_backup(path: &Path) -> Result<Backup, String> {
    let backup = settings::read_text(path).and_then(|text| Backup::parse(&text).map_err(|error| error.to_string()));
    backup.map_err(|problem| format!("{}: {problem}", display_path(path)))
}

/// Returns the warning for a node without TLS, if it has a backup of a cluster that requires tokens.
fn tokens_without_tls_warning(node: &NodeOptions) -> Option<String> {
    let backup = node.rehearse_from.as_ref()?.as_ref().ok()?;
    let warning = "rehearse-from: the backup requires tokens, but this node has no TLS. The restored cluster would reject \
                   every command without a token, and tokens would not be encrypted: set secret-file (generate one with \
                   `leasehold secret`)";
    backup.access_required.then(|| warning.to_owned())
}

#[cfg(test)]
#[path = "config_tests.rs"]
mod tests;
