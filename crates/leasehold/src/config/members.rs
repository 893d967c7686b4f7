//! Which node this is, where its data are, and which others there are.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use leasehold_consensus::is_data_folder;
use leasehold_platform::settings::{self, shown_path};

use super::addresses::{parse_peers, reachable};
use super::file::File;
use super::node_id::{self, NodeId};
use super::{ConfigError, PEER_LISTEN_DEFAULT, ServeArgs};
use crate::command_line::Given;

#[derive(Debug)]
pub(super) struct Members {
    pub(super) node_id: u64,
    pub(super) data_dir: PathBuf,
    /// All of them, with their addresses for peers.
    pub(super) peers: BTreeMap<u64, String>,
    /// Nothing names this node or others, so it is a cluster of its own.
    pub(super) is_alone: bool,
}

impl Members {
    pub(super) fn resolve(
        args: &mut ServeArgs,
        file: &mut File,
        given: &Given,
        remarks: &mut Vec<String>,
    ) -> Result<Self, ConfigError> {
        let (node_id, peers) = (args.node_id.or(file.node_id), args.peers.take().or(file.peers.take()));
        let machine = node_id::machine();
        let of_machine = (node_id == Some(NodeId::Hostname)).then_some(&machine);
        let node_id = node_id.map(|id| id.number(&machine)).transpose();
        let node_id = node_id.map_err(|problem| ConfigError::new("node-id", problem))?;
        let is_alone = node_id.is_none() && peers.is_none();
        let data_dir = args.data_dir.take().or(file.data_dir.take());
        let (node_id, data_dir, peers) = match (node_id, data_dir, peers) {
            (Some(node_id), Some(data_dir), Some(peers)) => (node_id, data_dir, peers),
            (None, Some(data_dir), None) => {
                remarks.push("neither node-id nor peers is set: running as a single-node cluster".to_owned());
                let listen = args.peer_listen.as_deref().or(file.peer_listen.as_deref()).unwrap_or(PEER_LISTEN_DEFAULT);
                (1, data_dir, format!("1={}", reachable(settings::clean_address(listen))))
            }
            (_, _, _) if is_alone => return Err(missing_folder()),
            (node_id, data_dir, peers) => {
                return Err(missing([
                    ("node-id", node_id.is_some()),
                    ("data-dir", data_dir.is_some()),
                    ("peers", peers.is_some()),
                ]));
            }
        };
        let data_dir = data_folder(data_dir, given.raw("data-dir").map(Path::new), remarks)?;
        let peers = parse_peers(&peers)?;
        if let Some(machine) = of_machine.filter(|_| !peers.contains_key(&node_id)) {
            let problem = format!(
                "does not list node {node_id}, the id derived from the hostname {machine}: add {node_id}=HOST:PORT"
            );
            return Err(ConfigError::new("peers", problem));
        }
        Ok(Self { node_id, data_dir, peers, is_alone })
    }
}

fn missing_folder() -> ConfigError {
    let problem = "required: run `leasehold serve --data-dir DIR` for a single node with persistent data, or \
     `leasehold dev` for a temporary one. A cluster member also needs node-id and peers, set with flags, environment \
     variables or --config";
    ConfigError::new("data-dir", problem)
}

/// An error that names all settings that are missing.
fn missing(needed: [(&str, bool); 3]) -> ConfigError {
    let mut lacking = needed.iter().filter(|(_, is_there)| !is_there).map(|(name, _)| *name);
    let first = lacking.next().unwrap_or("peers");
    let rest: Vec<&str> = lacking.collect();
    let others = if rest.is_empty() { String::new() } else { format!(" (also missing: {})", rest.join(" and ")) };
    ConfigError::new(first, format!("required for a cluster member{others}"))
}

/// The data folder, after quotes were removed from its variable. `as_typed` is the variable's own text. If the node
/// already has data in a folder of that name, it stays the folder: another one would be empty.
fn data_folder(path: PathBuf, as_typed: Option<&Path>, remarks: &mut Vec<String>) -> Result<PathBuf, ConfigError> {
    let flaw = as_typed.and_then(Path::to_str).and_then(|text| settings::clean(text).err());
    let path = as_typed.filter(|typed| is_data_folder(typed)).map_or(path, Path::to_owned);
    if path.is_file() {
        return Err(ConfigError::new("data-dir", format!("{} is a file: specify a directory", shown_path(&path))));
    }
    let checked = settings::check_path(&path).map_err(|misplaced| misplaced.to_string());
    match checked.and(flaw.map_or(Ok(()), |flaw| Err(flaw.to_string()))) {
        Ok(()) => Ok(path),
        Err(misplaced) if is_data_folder(&path) => {
            remarks.push(format!(
                "data-dir: {misplaced}. This node's data is already in a directory with that literal name, so the node \
                 keeps using it. To change the path, stop the node, move the directory and set the new path"
            ));
            Ok(path)
        }
        Err(misplaced) => {
            // Between double quotes, TOML reads \n and \t as a line end and a tab.
            let is_escape = path.to_str().is_some_and(|text| text.contains(char::is_control));
            let advice = if is_escape {
                ". If the path has a backslash inside double quotes, use single quotes instead"
            } else {
                ""
            };
            Err(ConfigError::new("data-dir", misplaced + advice))
        }
    }
}
