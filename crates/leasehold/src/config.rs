//! The settings of `serve`. A flag wins over a variable, a variable over the config file, and the file over the
//! default.

mod addresses;
mod console;
mod dapr;
mod encryption;
mod error;
mod file;
mod flags;
mod lenient;
mod members;
mod node_id;
mod origin;
mod redis;
mod tuning;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use leasehold_cli::args::ENDPOINT_DEFAULT;
use leasehold_consensus::clock::Clock;
use leasehold_consensus::storage::Storage;
use leasehold_consensus::{Anew, Backup, LEVEL_MAX, NodeOptions, belongs_to_cluster};
use leasehold_frontend::FrontendOptions;
use leasehold_platform::net::Dialer;
use leasehold_platform::settings::{self, Secret, shown_path};

pub(crate) use self::addresses::client_address;
use self::addresses::{Listen, check_address, parse_origins, remark_on_peer};
pub(crate) use self::console::PASSWORD_IN_FLAG;
pub(crate) use self::dapr::STORE_READY;
use self::encryption::is_open_in_plaintext;
pub(crate) use self::encryption::note_protection;
pub(crate) use self::error::ConfigError;
use self::file::{File, parse_file, read_file};
pub(crate) use self::flags::ServeArgs;
use self::members::Members;
use self::node_id::NodeId;
use crate::command_line::Given;
use crate::logging::LogFormat;

/// Where clients connect by default. Without settings a node serves everybody, so other machines cannot reach this.
pub(crate) const LISTEN_DEFAULT: &str = ENDPOINT_DEFAULT;
/// Where peers connect by default.
pub(crate) const PEER_LISTEN_DEFAULT: &str = "127.0.0.1:7401";
/// Where HTTP is served by default.
pub(crate) const HTTP_LISTEN_DEFAULT: &str = "127.0.0.1:7402";
/// Where `dev` serves the Redis protocol. `serve` only does so if it is told to.
pub(crate) const REDIS_LISTEN_USUAL: &str = "127.0.0.1:7403";

/// The settings of a node and its frontend.
#[derive(Debug)]
pub(crate) struct Settings {
    /// `client_address` is empty if it was not set. Then the bound listener decides.
    pub(crate) node: NodeOptions,
    pub(crate) frontend: FrontendOptions,
    pub(crate) listen: String,
    pub(crate) peer_listen: String,
    pub(crate) http_listen: String,
    /// None: the Redis protocol is not served.
    pub(crate) redis_listen: Option<String>,
    pub(crate) log_format: LogFormat,
    /// What the operator should know about how the settings were read.
    pub(crate) remarks: Vec<String>,
}

impl Settings {
    /// Merges flags, environment (clap has put it into `args`), file and defaults, and checks the result. An error says
    /// where its setting was made.
    pub(crate) fn load(mut args: ServeArgs) -> Result<Self, ConfigError> {
        let path = args.config.clone();
        let text = path.as_deref().map(read_file).transpose()?.unwrap_or_default();
        let field = path.iter().map(|path| format!("config file {}", shown_path(path))).next().unwrap_or_default();
        let file = parse_file(&text, &field)?;
        let given = std::mem::take(&mut args.given);
        let is_empty = text.lines().all(|line| line.trim().is_empty() || line.trim_start().starts_with('#'));
        Self::merge_given(args, file, &given).map_err(|error| {
            let place = match given.variable(&error.field) {
                Some(variable) => format!("from environment variable {variable}"),
                None if given.by_flag(&error.field) => return error,
                // Some errors name a setting without its table.
                None => match origin::line_of(&text, &error.field)
                    .or_else(|| origin::line_of(&text, &format!("tuning.{}", error.field)))
                {
                    Some(line) => format!("line {line} of the {field}"),
                    None if path.is_some() && is_empty => format!("the {field} is empty"),
                    None => return error,
                },
            };
            ConfigError::new(error.field, format!("{} ({place})", error.problem))
        })
    }

    /// The settings of `dev`: a single node on these addresses. From a config file it takes how clients are served, not
    /// where.
    pub(crate) fn of_dev(
        path: Option<&Path>,
        data_dir: &Path,
        listen: [SocketAddr; 4],
        console_password: Option<Secret>,
    ) -> Result<Self, ConfigError> {
        let text = path.map(read_file).transpose()?.unwrap_or_default();
        let field = path.map_or(String::new(), |path| format!("config file {}", shown_path(path)));
        let mut file = parse_file(&text, &field)?;
        let [client, peer, http, redis] = listen.map(|address| Some(address.to_string()));
        (file.advertise, file.redis.advertise) = (None, None);
        file.level_max = None;
        // It listens on loopback only.
        (file.secret_file, file.tls_cert, file.tls_key, file.plaintext) = (None, None, None, None);
        let args = ServeArgs {
            node_id: Some(NodeId::Number(1)),
            peers: peer.as_ref().map(|peer| format!("1={peer}")),
            data_dir: Some(data_dir.to_owned()),
            listen: client,
            peer_listen: peer,
            http_listen: http,
            redis_listen: redis,
            console_password,
            bootstrap: Some(true),
            ..ServeArgs::default()
        };
        Self::merge_given(args, file, &Given::default())
    }

    /// The settings in one line.
    pub(crate) fn summary(&self) -> String {
        let Self { node, listen, redis_listen, .. } = self;
        let redis = redis_listen.as_ref().map_or(String::new(), |address| format!(", Redis clients on {address}"));
        let (id, count, folder) = (node.node_id, node.peers.len(), node.data_dir.display());
        let backup = node.anew.as_ref().and_then(|anew| anew.backup.as_ref());
        let restores = backup.map_or(String::new(), |backup| {
            format!(". Will restore cluster {} from the backup dated {}", backup.cluster, backup.made())
        });
        format!("configuration OK: node {id} of {count}, data in {folder}, clients on {listen}{redis}{restores}")
    }

    /// The same as `load`, for the text of a config file.
    #[cfg(any(test, fuzzing))]
    pub(crate) fn from_text(args: ServeArgs, text: &str) -> Result<Self, ConfigError> {
        Self::merge(args, parse_file(text, "config file")?)
    }

    #[cfg(any(test, fuzzing))]
    fn merge(args: ServeArgs, file: File) -> Result<Self, ConfigError> {
        Self::merge_given(args, file, &Given::default())
    }

    fn merge_given(mut args: ServeArgs, mut file: File, given: &Given) -> Result<Self, ConfigError> {
        let mut remarks = given.remarks.clone();
        let members = Members::resolve(&mut args, &mut file, given, &mut remarks)?;
        let Members { node_id, data_dir, peers, is_alone } = members;
        let quiet = if args.holders_stopped == Some(true) { Some(Duration::ZERO) } else { args.grace_period };
        let anew = anew(args.restore.as_deref(), quiet, &data_dir, &mut remarks)?;
        let own_peer_address = peers.get(&node_id).filter(|_| peers.len() > 1);
        let Listen { client: listen, peer: peer_listen, http: http_listen, redis: redis_listen } =
            Listen::resolve(&mut args, &mut file, own_peer_address)?;
        remarks.extend(peers.iter().filter_map(|(id, address)| remark_on_peer(*id, address, peers.len())));
        let in_file = file.encryption();
        let advertise = args.advertise.or(file.advertise);
        let advertise = advertise.map(|address| check_address("advertise", &address)).transpose()?;
        let redis_advertise = args.redis_advertise.take().or(file.redis.advertise.take());
        file.redis.advertise = redis_advertise.map(|address| check_address("redis-advertise", &address)).transpose()?;
        let memory_max = file.tuning.memory_max()?;
        let dapr = file.dapr.resolve(args.dapr_store.or(file.dapr_store), &mut remarks)?;
        let of_dapr = dapr.listeners.iter().flat_map(|listener| listener.grpc.iter().chain(&listener.http));
        let ports = [&listen, &peer_listen, &http_listen].into_iter().chain(&redis_listen).chain(of_dapr);
        let ports: Vec<&String> = ports.collect();
        let allows_plaintext = args.encryption.insecure.or(in_file.insecure).unwrap_or_default();
        let security =
            args.encryption.resolve(in_file, &data_dir, &ports, file.redis.advertise.as_deref(), &mut remarks)?;
        let open_in_plaintext = !allows_plaintext && is_open_in_plaintext(security.as_ref(), &ports);
        let node = NodeOptions {
            node_id,
            data_dir,
            // Peers connect to the address in the list. The node may listen on another one, such as 0.0.0.0.
            peer_address: peers.get(&node_id).cloned().unwrap_or_default(),
            client_address: advertise.unwrap_or_default(),
            peers,
            bootstrap: args.bootstrap.or(file.bootstrap).unwrap_or(is_alone),
            join: args.join.or(file.join).unwrap_or_default(),
            anew,
            level_max: args.level_max.or(file.level_max).unwrap_or(LEVEL_MAX),
            leader_priority: args.leader_priority.or(file.leader_priority).unwrap_or_default(),
            tuning: file.tuning.resolve()?,
            clock: match &args.test_clock {
                Some(file) => {
                    Clock::steered(file).map_err(|error| ConfigError::new("test-clock", error.to_string()))?
                }
                None => Clock::system(),
            },
            storage: Storage::files(),
            dialer: security.as_ref().map_or_else(Dialer::tcp, Dialer::between_peers),
        };
        node.validate()?;
        let log_format = args.log_format.or(file.log_format).unwrap_or_default();
        let redis = file.redis.resolve(&mut remarks)?;
        let http_origins = parse_origins(&args.http_origins.or(file.http_origins).unwrap_or_default())?;
        remarks.extend(given.by_flag("console-password").then(|| PASSWORD_IN_FLAG.to_owned()));
        let console_password = match console::read(args.console_password, args.console_password_file)? {
            None => console::read(file.console_password, file.console_password_file)?,
            given => given,
        };
        let console_password = console::password(console_password, &mut remarks)?;
        let frontend = FrontendOptions {
            dapr,
            redis,
            memory_max,
            http_origins,
            console_password,
            security,
            open_in_plaintext,
            ..FrontendOptions::default()
        };
        Ok(Self { node, frontend, listen, peer_listen, http_listen, redis_listen, log_format, remarks })
    }
}

/// How this node founds its cluster anew, if it is told to.
fn anew(
    restore: Option<&Path>,
    quiet: Option<Duration>,
    data_dir: &Path,
    remarks: &mut Vec<String>,
) -> Result<Option<Anew>, ConfigError> {
    let read = |path: &Path| {
        let text = settings::read_text(path)?;
        Backup::parse(&text).map_err(|error| error.to_string())
    };
    let backup = match restore.map(|path| (path, read(path))) {
        None => None,
        Some((_, Ok(backup))) => Some(backup),
        // A service starts its node with the same command line each time, and the file may be gone by then.
        Some((path, Err(problem))) if belongs_to_cluster(data_dir) => {
            let why = "The data directory already belongs to a cluster, so nothing is restored";
            remarks.push(format!("restore: {}: {problem}. {why}", shown_path(path)));
            return Ok(None);
        }
        Some((path, Err(problem))) => {
            return Err(ConfigError::new("restore", format!("{}: {problem}", shown_path(path))));
        }
    };
    Ok((backup.is_some() || quiet.is_some()).then_some(Anew { backup, quiet }))
}

#[cfg(test)]
#[path = "config_tests.rs"]
mod tests;
