//! An unpacked archive of one release, and the clusters that run on it.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use flate2::read::GzDecoder;
use leasehold_local_cluster::{LocalCluster, LocalClusterOptions};
use serde_json::Value;
use tempfile::TempDir;

use crate::binary;
use crate::support::{RunOutput, leasehold, run, signals, wait_until_ready};

pub(super) const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released");
/// The data and the backups name these peer ports. Nodes would try them, and reach whatever listens there now.
const CUT_RECORDED_PORTS: &str =
    r#"{"links": {"27412": {"is_cut": true}, "27422": {"is_cut": true}, "27432": {"is_cut": true}}}"#;

pub(super) struct Archive {
    dir: TempDir,
    /// The format level of the release.
    pub(super) level: u32,
}

impl Archive {
    pub(super) fn unpack(commit: &str, level: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let file = File::open(format!("{DIR}/{commit}.tar.gz")).unwrap();
        tar::Archive::new(GzDecoder::new(file)).unpack(dir.path()).unwrap();
        fs::write(dir.path().join("links"), CUT_RECORDED_PORTS).unwrap();
        Self { dir, level }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    /// Returns the names of the files that start with `prefix`.
    pub(super) fn names(&self, prefix: &str) -> Vec<String> {
        let names = fs::read_dir(&self.dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with(prefix)).collect()
    }

    /// Prepares empty nodes on free ports, with the secret of the cluster `name` if it has one.
    pub(super) fn prepare_nodes(&self, name: &str) -> Nodes {
        signals::reset_for_children();
        let options = LocalClusterOptions { program: Some(binary()), ..Default::default() };
        let mut local = LocalCluster::prepare(3, options).unwrap();
        let secret_file = Some(self.path(&format!("{name}-secret"))).filter(|path| path.exists());
        for node in &mut local.nodes {
            node.flags.extend(["--bootstrap=false".into(), "--test-faults".into(), self.path("links").into()]);
            node.flags.extend(secret_file.iter().flat_map(|path| ["--secret-file".into(), path.into()]));
        }
        Nodes { local, secret_file }
    }

    /// Prepares the cluster `name` on its data directories.
    pub(super) fn prepare_cluster(&self, name: &str) -> Nodes {
        let mut nodes = self.prepare_nodes(name);
        for node in &mut nodes.local.nodes {
            node.data_dir = self.path(&format!("{name}/n{}", node.id));
        }
        nodes
    }
}

pub(super) struct Nodes {
    pub(super) local: LocalCluster,
    secret_file: Option<PathBuf>,
}

impl Nodes {
    /// Starts the nodes, and waits until they are ready.
    pub(super) fn start(&mut self) {
        self.local.start_all().unwrap();
        self.wait_until_ready();
    }

    pub(super) fn start_node(&mut self, id: u64) {
        self.local.node_mut(id).start().unwrap();
    }

    pub(super) fn wait_until_ready(&self) {
        self.local.nodes.iter().for_each(|node| wait_until_ready(&node.addresses.http));
    }

    /// Builds a command without credentials that uses only this node, so that it reads this node's state.
    pub(super) fn command_at(&self, id: u64, arguments: &[&str]) -> Command {
        let mut command = leasehold();
        command.args(arguments).env("LEASEHOLD_DISCOVER", "false");
        command.env("LEASEHOLD_ENDPOINTS", &self.local.node(id).addresses.client);
        command
    }

    /// Runs a command with the cluster's secret, if it has one.
    pub(super) fn run_at(&self, id: u64, arguments: &[&str]) -> RunOutput {
        let secret = self.secret_file.iter().map(|path| ("LEASEHOLD_SECRET_FILE", path));
        run(self.command_at(id, arguments).envs(secret))
    }

    /// Calls the HTTP API of this node, and returns the whole response.
    pub(super) fn post_at(&self, id: u64, path: &str, body: &Value) -> io::Result<String> {
        let (address, body) = (&self.local.node(id).addresses.http, body.to_string());
        let headers = format!("host: {address}\r\nconnection: close\r\ncontent-type: application/json");
        let request = format!("POST {path} HTTP/1.1\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let mut stream = TcpStream::connect(address)?;
        stream.write_all(request.as_bytes())?;
        io::read_to_string(stream)
    }
}

impl Drop for Nodes {
    #[allow(clippy::print_stderr, reason = "the test harness shows it with the failure")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.local.nodes.iter().for_each(|node| eprintln!("node {}:\n{}", node.id, node.log_text()));
        }
    }
}
