//! What a directory remembers of how its cluster was started, so that every terminal means the same cluster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::{Args as _, FromArgMatches as _};
use leasehold_client::ClientOptions;
use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::exit::Failure;
use leasehold_platform::settings::read_text;

use crate::cluster::{CLIENT_PORT_DEFAULT, DEMO_STORE_NAME, NODES_MAX, first_port_of};
use crate::files::{self, failure};
use crate::node::leasehold_variables;
use crate::variables::LocalSecret;

pub(super) const PORT_VARIABLE: &str = "LEASEHOLD_LOCAL_PORT";
const NODES_DEFAULT: u64 = 3;
const PREFIX: &str = "LEASEHOLD_";
/// The directory against which the paths in the config file are resolved: the one in which that file was set.
const WORKING_DIR: &str = "PWD";
/// The variables that are not remembered, without their prefix: those of the script and of clients, and the failpoints,
/// which are meant for one start.
const TRANSIENT: [&str; 7] =
    ["LOCAL_DIR", "LOCAL_PORT", "ENDPOINTS", "HTTP", "REDIS_URL", "REDIS_SENTINELS", "FAILPOINTS"];
/// The endings of the variables that hold a path.
const PATH_SUFFIXES: [&str; 7] = ["_BIN", "_CONFIG", "_FILE", "_FROM", "_TLS_CA", "_TLS_CERT", "_TLS_KEY"];
/// The settings with which a node proves its identity. A client has flags of the same names.
const CREDENTIALS: [&str; 4] = ["secret-file", "tls-ca", "tls-cert", "tls-key"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) node_count: u64,
    pub(super) first_port: u16,
    /// The nodes' `LEASEHOLD_*` variables, with absolute paths, and [`WORKING_DIR`].
    variables: BTreeMap<String, String>,
}

impl Settings {
    /// Returns the settings of a new cluster, before the environment is applied.
    pub(super) fn new(node_count: Option<u64>) -> Result<Self, Failure> {
        let node_count = node_count.unwrap_or(NODES_DEFAULT);
        if !(1..=NODES_MAX).contains(&node_count) {
            return Err(Failure::usage(format!("the number of nodes must be between 1 and {NODES_MAX}")));
        }
        Ok(Self { node_count, first_port: CLIENT_PORT_DEFAULT, variables: BTreeMap::new() })
    }

    /// Returns `None` if `dir` has no cluster.
    pub(super) fn load(dir: &Path) -> Result<Option<Self>, Failure> {
        let malformed =
            |name: &str| failure(format!("{} is damaged: repair it, or start anew", dir.join(name).display()));
        let Some(count) = files::read(&dir.join("nodes"))? else { return Ok(None) };
        let mut settings = Self::new(Some(count.trim().parse().map_err(|_| malformed("nodes"))?))?;
        let port = files::read(&dir.join("port"))?.and_then(|port| port.trim().parse().ok());
        settings.set_first_port(Some(port.ok_or_else(|| malformed("port"))?))?;
        match files::read(&dir.join("variables"))? {
            Some(text) => settings.variables = serde_json::from_str(&text).map_err(|_| malformed("variables"))?,
            // The first start is still running, or has failed.
            None => settings.apply_env_variables()?,
        }
        Ok(Some(settings))
    }

    pub(super) fn save_variables(&self, dir: &Path) -> Result<(), Failure> {
        let text =
            serde_json::to_string_pretty(&self.variables).map_err(|error| Failure::internal(error.to_string()))?;
        // A variable may hold a password.
        files::replace_with_mode(&dir.join("variables"), &text, 0o600)
    }

    /// Saves the size and the ports. `nodes` comes last, because it turns the directory into a cluster.
    pub(super) fn save_layout(&self, dir: &Path) -> Result<(), Failure> {
        files::replace(&dir.join("port"), &format!("{}\n", self.first_port))?;
        files::replace(&dir.join("nodes"), &format!("{}\n", self.node_count))
    }

    pub(super) fn set_first_port(&mut self, port: Option<u16>) -> Result<(), Failure> {
        let port = port.unwrap_or(self.first_port);
        if port == 0 || first_port_of(port, self.node_count).is_none() {
            let count = self.node_count;
            return Err(Failure::usage(format!("{PORT_VARIABLE}: {count} nodes cannot have their ports from {port}")));
        }
        self.first_port = port;
        Ok(())
    }

    pub(super) fn first_port_of(&self, id: u64) -> u16 {
        // `set_first_port` has checked the range.
        first_port_of(self.first_port, id).unwrap_or_default()
    }

    /// A variable that is set replaces the remembered one. An empty one removes it.
    pub(super) fn apply_env_variables(&mut self) -> Result<(), Failure> {
        for name in leasehold_variables().filter_map(|name| name.into_string().ok()) {
            let short_name = &name[PREFIX.len()..];
            if TRANSIENT.contains(&short_name) {
                continue;
            }
            let mut value = PathBuf::from(std::env::var_os(&name).unwrap_or_default());
            if value.as_os_str().is_empty() {
                self.variables.remove(&name);
                continue;
            }
            if PATH_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) {
                value = std::path::absolute(&value).map_err(|error| files::file_failure(&value, &error))?;
            }
            let value = value.into_os_string().into_string();
            let value = value.map_err(|_| Failure::usage(format!("{name}: the value is not UTF-8")))?;
            if short_name == "CONFIG" && self.get("CONFIG") != Some(&value) {
                let dir = std::env::current_dir().unwrap_or_default();
                self.variables.insert(WORKING_DIR.to_owned(), dir.to_string_lossy().into_owned());
            }
            self.variables.insert(name, value);
        }
        // Without a certificate, the CA is one that `up` has printed for clients, perhaps for another cluster.
        if self.credential("tls-cert").is_none() {
            self.variables.remove("LEASEHOLD_TLS_CA");
        }
        Ok(())
    }

    fn get(&self, short_name: &str) -> Option<&str> {
        self.variables.get(&format!("{PREFIX}{short_name}")).map(String::as_str)
    }

    pub(super) fn program(&self) -> Result<PathBuf, Failure> {
        let program = self.get("BIN").map_or_else(std::env::current_exe, |path| Ok(path.into()));
        program.map_err(|error| failure(format!("cannot find the path of this executable: {error}")))
    }

    pub(super) fn secret_file(&self) -> Option<PathBuf> {
        self.credential("secret-file")
    }

    /// Returns the file that this setting names, in a variable or else in the config file.
    fn credential(&self, setting: &str) -> Option<PathBuf> {
        let from_config =
            || Some(self.working_dir().unwrap_or(Path::new("")).join(self.config_value(setting)?.as_str()?));
        self.get(&setting.to_uppercase().replace('-', "_")).map(PathBuf::from).or_else(from_config)
    }

    /// A file that cannot be read has no values. The nodes report it.
    fn config_value(&self, key: &str) -> Option<toml::Value> {
        read_text(Path::new(self.get("CONFIG")?)).ok()?.parse::<toml::Table>().ok()?.remove(key)
    }

    fn working_dir(&self) -> Option<&Path> {
        self.variables.get(WORKING_DIR).map(Path::new).filter(|dir| dir.is_dir())
    }

    /// Gives a node the remembered variables, and the defaults of a local cluster.
    pub(super) fn apply_to_node(&self, command: &mut Command) {
        let mut defaults = Vec::new();
        // A config file may define its own stores.
        if self.get("CONFIG").or(self.get("DAPR_STORE")).is_none() {
            defaults.extend([("LEASEHOLD_DAPR_STORE", DEMO_STORE_NAME), ("LEASEHOLD_DAPR_APP_ID", "default")]);
        }
        // The variable would override the file.
        if self.config_value("bootstrap-require-tokens").is_none() {
            defaults.push((LocalSecret::REQUIRE_TOKENS_VARIABLE, "false"));
        }
        command.envs(defaults).envs(&self.variables);
        if let Some(dir) = self.working_dir() {
            command.current_dir(dir);
        }
    }

    /// Returns the flags that connect a command to these endpoints.
    pub(super) fn client_flags(&self, endpoints: &[String]) -> Vec<String> {
        let credentials =
            CREDENTIALS.iter().filter_map(|name| Some(format!("--{name}={}", self.credential(name)?.display())));
        [format!("--endpoints={}", endpoints.join(",")), "--discover=false".to_owned()]
            .into_iter()
            .chain(credentials)
            .collect()
    }

    pub(super) fn client_options(&self, endpoints: &[String]) -> Result<ClientOptions, Failure> {
        // This terminal's variables may belong to another cluster.
        let parser = ConnectionArgs::augment_args(clap::Command::new("client")).mut_args(|flag| flag.env(None));
        let matches = parser.no_binary_name(true).try_get_matches_from(self.client_flags(endpoints));
        let args = matches.and_then(|matches| ConnectionArgs::from_arg_matches(&matches)).map_err(|error| {
            let problem = error.to_string();
            let problem = problem.lines().next().unwrap_or_default().trim_start_matches("error: ");
            failure(format!("cannot use the cluster's credentials: {problem}"))
        })?;
        Ok(args.client_options())
    }
}

pub(super) fn port_from_env() -> Result<Option<u16>, Failure> {
    let Some(text) = std::env::var_os(PORT_VARIABLE).filter(|text| !text.is_empty()) else { return Ok(None) };
    let text = text.to_string_lossy();
    let invalid = |_| Failure::usage(format!("{PORT_VARIABLE}: {text:?} is not a port: use a number such as 7400"));
    text.trim().parse().map(Some).map_err(invalid)
}
