//! Resolves the node number, the data directory and the list of peers.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use leasehold_consensus::is_data_dir;
use leasehold_platform::settings::{self, display_path};

use super::addresses::{connectable_address, parse_peers};
use super::node_id::NodeIdSetting;
use super::raw::RawSettings;
use super::{ConfigError, PEER_LISTEN_DEFAULT};
use crate::command_line::SettingSources;

#[derive(Debug)]
pub(super) struct MemberSettings {
    pub(super) node_id: u64,
    pub(super) data_dir: PathBuf,
    /// The peer addresses of all members, including this node.
    pub(super) peers: BTreeMap<u64, String>,
    /// Neither `node-id` nor `peers` is set, so the node forms a single-node cluster.
    pub(super) is_standalone: bool,
}

impl MemberSettings {
    pub(super) fn resolve(
        raw: &RawSettings,
        sources: &SettingSources,
        warnings: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        let hostname = leasehold_os::hostname();
        let id_source_hostname = (raw.node_id == Some(NodeIdSetting::Hostname)).then_some(&hostname);
        let node_id = raw.node_id.map(|id| id.resolve(&hostname)).transpose();
        let node_id = node_id.map_err(|problem| ConfigError::new("node-id", problem))?;
        let is_standalone = node_id.is_none() && raw.peers.is_none();
        let (node_id, data_dir, peers) = match (node_id, raw.data_dir.clone(), raw.peers.clone()) {
            (Some(node_id), Some(data_dir), Some(peers)) => (node_id, data_dir, peers),
            (None, Some(data_dir), None) => {
                let listen = raw.peer_listen.as_deref().unwrap_or(PEER_LISTEN_DEFAULT);
                (1, data_dir, format!("1={}", connectable_address(settings::trim_quotes_and_whitespace(listen))))
            }
            (_, _, _) if is_standalone => return Err(missing_data_dir_error()),
            (node_id, data_dir, peers) => {
                let required =
                    [("node-id", node_id.is_some()), ("data-dir", data_dir.is_some()), ("peers", peers.is_some())];
                return Err(missing_settings_error(required));
            }
        };
        let data_dir = resolve_data_dir(data_dir, sources.raw_value("data-dir").map(Path::new), warnings)?;
        let peers = parse_peers(&peers)?;
        if let Some(hostname) = id_source_hostname.filter(|_| !peers.contains_key(&node_id)) {
            let problem = format!(
                "does not list node {node_id}, the id derived from the hostname {hostname}: add {node_id}=HOST:PORT"
            );
            return Err(ConfigError::new("peers", problem));
        }
        Ok(Self { node_id, data_dir, peers, is_standalone })
    }
}

fn missing_data_dir_error() -> ConfigError {
    let problem = "required: run `leasehold serve --data-dir DIR` for a single node with persistent data, or \
     `leasehold dev` for a temporary one. A cluster member also needs node-id and peers, set with flags, environment \
     variables or --config";
    ConfigError::new("data-dir", problem)
}

fn missing_settings_error(required: [(&str, bool); 3]) -> ConfigError {
    let mut missing = required.iter().filter(|(_, is_set)| !is_set).map(|(name, _)| *name);
    let first = missing.next().unwrap_or("peers");
    let rest: Vec<&str> = missing.collect();
    let others = if rest.is_empty() { String::new() } else { format!(" (also missing: {})", rest.join(" and ")) };
    ConfigError::new(first, format!("required for a cluster member{others}"))
}

/// Validates the data directory. `path` is the configured path with surrounding quotes and whitespace stripped, and
/// `raw` is the unmodified value of the environment variable. If the directory at `raw` already contains the node's
/// data, it is used instead, so that the node does not start with an empty directory.
fn resolve_data_dir(path: PathBuf, raw: Option<&Path>, warnings: &mut Vec<String>) -> Result<PathBuf, ConfigError> {
    let parse_error = raw.and_then(Path::to_str).and_then(|text| settings::clean(text).err());
    let path = raw.filter(|raw| is_data_dir(raw)).map_or(path, Path::to_owned);
    if path.is_file() {
        return Err(ConfigError::new("data-dir", format!("{} is a file: specify a directory", display_path(&path))));
    }
    let checked = settings::check_path(&path).map_err(|path_error| path_error.to_string());
    match checked.and(parse_error.map_or(Ok(()), |parse_error| Err(parse_error.to_string()))) {
        Ok(()) => Ok(path),
        Err(path_error) if is_data_dir(&path) => {
            warnings.push(format!(
                "data-dir: {path_error}. This node's data is already in a directory with that literal name, so the node \
                 keeps using it. To change the path, stop the node, move the directory and set the new path"
            ));
            Ok(path)
        }
        Err(path_error) => {
            // Inside double quotes, TOML turns backslash escapes into control characters such as newline and tab.
            let has_control_character = path.to_str().is_some_and(|text| text.contains(char::is_control));
            let advice = if has_control_character {
                ". If the path has a backslash inside double quotes, use single quotes instead"
            } else {
                ""
            };
            Err(ConfigError::new("data-dir", path_error + advice))
        }
    }
}
