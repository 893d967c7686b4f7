//! A `leasehold dev` node for running the commands and programs in the documentation.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::leasehold_binary;
use serde_json::Value;
use tempfile::TempDir;

/// The gRPC, HTTP and Redis ports used in the documentation.
const DEFAULT_PORTS: [&str; 3] = ["7400", "7402", "7403"];

/// Locks the default ports against other tests. Hold the guard while `leasehold dev` starts, and while `leasehold demo`
/// runs. Both prefer the default ports, and the demo frees them between killing a node and restarting it.
pub fn lock_default_ports() -> MutexGuard<'static, ()> {
    static DEFAULT_PORTS_LOCK: Mutex<()> = Mutex::new(());
    DEFAULT_PORTS_LOCK.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A `leasehold dev` process that is killed on drop.
#[derive(Debug)]
pub struct DevNode {
    child: Child,
    /// The node's gRPC, HTTP and Redis ports.
    ports: [String; 3],
    /// Contains the data directory, which a killed node cannot delete.
    _temp_dir: TempDir,
}

impl DevNode {
    /// Starts a node on free ports.
    pub fn start() -> Result<Self> {
        let mut command = Command::new(leasehold_binary()?);
        let temp_dir = TempDir::new()?;
        command.env("TMPDIR", temp_dir.path());
        let _ports = lock_default_ports();
        let mut child = command.arg("dev").stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let mut output_lines = BufReader::new(child.stdout.take().context("a pipe")?).lines();
        let mut dev = Self { child, ports: Default::default(), _temp_dir: temp_dir };
        while dev.ports.iter().any(String::is_empty) {
            let line = output_lines.next().context("dev printed no addresses")??;
            for (port, api) in dev.ports.iter_mut().zip(["gRPC ", "HTTP ", "Redis "]) {
                if line.trim_start().starts_with(api) {
                    *port = find_loopback_port(&line).with_context(|| format!("no address in {line:?}"))?;
                }
            }
        }
        Ok(dev)
    }

    /// Returns the node's process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Replaces the default ports in `text` with this node's ports.
    #[must_use]
    pub fn substitute_ports(&self, text: &str) -> String {
        // Replace whole numbers in one pass, because a free port such as 37402 contains a default port.
        let substitute = |part: &str| {
            let number = part.trim_end_matches(|c: char| !c.is_ascii_digit());
            let api = DEFAULT_PORTS.iter().position(|port| *port == number);
            api.map_or_else(|| part.to_owned(), |api| part.replace(number, &self.ports[api]))
        };
        text.split_inclusive(|c: char| !c.is_ascii_digit()).map(substitute).collect()
    }

    /// Sets environment variables that point `program` at this node and put `leasehold` in its `PATH`.
    pub fn configure_env<'a>(&self, program: &'a mut Command) -> Result<&'a mut Command> {
        let dir = leasehold_binary()?.parent().context("a folder")?;
        let [grpc, http, _] = self.ports.each_ref().map(|port| format!("127.0.0.1:{port}"));
        program.env("LEASEHOLD_ENDPOINTS", grpc).env("LEASEHOLD_HTTP", http);
        Ok(program.env("PATH", format!("{}:{}", dir.display(), std::env::var("PATH")?)))
    }

    /// Runs a shell script and returns its standard output. Returns an error if the script fails.
    pub fn run_shell(&self, script: &str) -> Result<String> {
        self.run_program(Command::new("sh").args(["-c", &self.substitute_ports(script)]))
            .with_context(|| script.to_owned())
    }

    /// Runs a program and returns its standard output. Returns an error if the program fails.
    pub fn run_program(&self, program: &mut Command) -> Result<String> {
        let output = self.configure_env(program)?.output()?;
        let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        ensure!(output.status.success(), "it ended with {}:\n{stdout}\n{stderr}", output.status);
        Ok(stdout.into_owned())
    }

    /// Returns the JSON output of `leasehold get` for a lock.
    pub fn get_lock(&self, name: impl AsRef<OsStr>) -> Result<Value> {
        let mut get = Command::new("leasehold");
        Ok(serde_json::from_str(&self.run_program(get.args(["get", "-o", "json"]).arg(name))?)?)
    }

    /// Returns the fencing token of the lock's first holder.
    pub fn holder_token(&self, name: &str) -> Option<u64> {
        self.get_lock(name).ok()?["holders"][0]["token"].as_str()?.parse().ok()
    }

    /// Returns the number of waiters for a lock.
    pub fn waiter_count(&self, name: &str) -> Option<u64> {
        self.get_lock(name).ok()?["waiter_count"].as_u64()
    }
}

impl Drop for DevNode {
    fn drop(&mut self) {
        // The process may have already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Extracts the port of the first loopback address in `line`.
fn find_loopback_port(line: &str) -> Option<String> {
    let port = line.split_once("127.0.0.1:")?.1;
    let end = port.find(|c: char| !c.is_ascii_digit()).unwrap_or(port.len());
    Some(port[..end].to_owned())
}
