//! Finds the process of a node by its pid file. The verbs signal no process that was not found here.
//!
//! A pid file alone proves nothing: it outlives a node that crashes, and any process may have its number by now. The
//! process must therefore also have the flags with which the launcher starts that node.
//!
//! | The process's `--data-dir` is | Scenario | The process is |
//! | --- | --- | --- |
//! | Missing, or not named `node-N` | The number was reused | Foreign |
//! | In this directory | The usual case | This node |
//! | In another directory, whose pid file has the same number | This directory is a copy of that one | Foreign |
//! | Anywhere else | This directory was moved while the node ran | This node, if it has this node's `--listen` |

use std::fs;
use std::path::{Path, PathBuf};

use leasehold_command_io::exit::Failure;

use super::ClusterDir;
use crate::files;
use crate::node::{DATA_DIR_FLAG, LISTEN_FLAG};
use crate::process::NodeProcess;

impl ClusterDir {
    /// Returns the process of this node, or `None` if the node is down.
    pub(super) fn process(&self, id: u64) -> Option<NodeProcess> {
        let process = read_pid_file(&self.path, id)?;
        let started_in = cluster_dir_of(process, id)?;
        if started_in.canonicalize().is_ok_and(|dir| dir == self.path) {
            return Some(process);
        }
        let is_copy = read_pid_file(&started_in, id) == Some(process);
        if is_copy {
            return None;
        }
        let address = process.flag_value(LISTEN_FLAG)?;
        (address == self.addresses()[id as usize - 1].client.as_str()).then_some(process)
    }

    pub(super) fn save_pid(&self, id: u64, pid: u32) -> Result<(), Failure> {
        files::replace(&pid_file(&self.path, id), &format!("{pid}\n"))
    }

    /// A node has a pid file from its start until a verb stops it.
    pub(super) fn has_pid_file(&self, id: u64) -> bool {
        pid_file(&self.path, id).exists()
    }

    pub(super) fn forget_pids(&self, ids: &[u64]) {
        for id in ids {
            // A stale file is harmless.
            let _ = fs::remove_file(pid_file(&self.path, *id));
        }
    }
}

fn pid_file(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("node-{id}.pid"))
}

fn read_pid_file(dir: &Path, id: u64) -> Option<NodeProcess> {
    let text = fs::read_to_string(pid_file(dir, id)).ok()?;
    NodeProcess::new(text.trim().parse().ok()?)
}

/// Returns the directory of the cluster that has started `process` as node `id`, or `None` if none has.
fn cluster_dir_of(process: NodeProcess, id: u64) -> Option<PathBuf> {
    let data_dir = PathBuf::from(process.flag_value(DATA_DIR_FLAG)?);
    // The launcher never passes a relative path.
    if data_dir.is_relative() || !data_dir.ends_with(format!("node-{id}")) {
        return None;
    }
    data_dir.parent().map(Path::to_owned)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::{Command, Stdio};

    use super::*;
    use crate::dir::settings::Settings;

    /// Returns whether `cluster` finds node 1 if its pid file has the number of a process with these flags.
    fn finds_process_with(cluster: &ClusterDir, data_dir: &Path, address: &str) -> bool {
        let mut command = Command::new("sh");
        command.args(["-c", "echo; read line", "sh", DATA_DIR_FLAG]).arg(data_dir).args([LISTEN_FLAG, address]);
        let mut shell = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        // The arguments can be read once the program runs.
        shell.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        cluster.save_pid(1, shell.id()).unwrap();
        let is_found = cluster.process(1).is_some();
        // This closes the shell's input, which ends it.
        shell.wait().unwrap();
        is_found
    }

    #[test]
    fn process_is_a_node_only_if_its_flags_match() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().canonicalize().unwrap().join("a --listen b");
        fs::create_dir(&path).unwrap();
        let cluster = ClusterDir { path, settings: Settings::new(Some(2)).unwrap() };
        let addresses = cluster.addresses();
        let own_address = addresses[0].client.as_str();
        let other_address = addresses[1].client.as_str();
        let before_move = root.path().join("old name/node-1");
        let cases = [
            (cluster.path.join("node-1"), other_address, true),
            (cluster.path.join("node-2"), own_address, false),
            (PathBuf::from("node-1"), own_address, false),
            (before_move.clone(), own_address, true),
            (before_move, other_address, false),
        ];
        for (data_dir, address, is_node) in cases {
            assert_eq!(finds_process_with(&cluster, &data_dir, address), is_node, "{data_dir:?} at {address}");
        }
    }
}
