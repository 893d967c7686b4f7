//! A node of `leasehold dev`, for the commands and programs of a page.

use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::leasehold_binary;
use serde_json::Value;

/// What pages call the node for gRPC and HTTP.
const DEFAULT_ADDRESSES: [&str; 2] = ["127.0.0.1:7400", "127.0.0.1:7402"];

/// A node that does not outlive its test.
#[derive(Debug)]
pub struct DevNode {
    child: Child,
    /// Its addresses for gRPC and HTTP.
    addresses: [String; 2],
}

impl DevNode {
    /// Starts it on free ports.
    pub fn start() -> Result<Self> {
        let mut command = Command::new(leasehold_binary()?);
        let mut child = command.arg("dev").stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let mut output_lines = BufReader::new(child.stdout.take().context("a pipe")?).lines();
        let mut dev = Self { child, addresses: Default::default() };
        while dev.addresses.iter().any(String::is_empty) {
            let line = output_lines.next().context("dev does not tell its addresses")??;
            for (address, api) in dev.addresses.iter_mut().zip(["gRPC ", "HTTP "]) {
                if line.trim_start().starts_with(api) {
                    *address = find_loopback_address(&line).with_context(|| format!("no address in {line:?}"))?;
                }
            }
        }
        Ok(dev)
    }

    /// The process of the node.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Lines of a page, with the addresses of this node.
    #[must_use]
    pub fn substitute_addresses(&self, text: &str) -> String {
        DEFAULT_ADDRESSES
            .iter()
            .zip(&self.addresses)
            .fold(text.to_owned(), |lines, (page, actual)| lines.replace(page, actual))
    }

    /// Tells a program of this node, and where to find `leasehold`.
    pub fn configure_env<'a>(&self, program: &'a mut Command) -> Result<&'a mut Command> {
        let dir = leasehold_binary()?.parent().context("a folder")?;
        let [grpc, http] = &self.addresses;
        program.env("LEASEHOLD_ENDPOINTS", grpc).env("LEASEHOLD_HTTP", http);
        Ok(program.env("PATH", format!("{}:{}", dir.display(), std::env::var("PATH")?)))
    }

    /// What lines of shell print to standard output. They must succeed.
    pub fn run_shell(&self, lines: &str) -> Result<String> {
        self.run(Command::new("sh").args(["-c", &self.substitute_addresses(lines)])).with_context(|| lines.to_owned())
    }

    /// What a program prints to standard output. It must succeed.
    pub fn run(&self, program: &mut Command) -> Result<String> {
        let output = self.configure_env(program)?.output()?;
        let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        ensure!(output.status.success(), "it ended with {}:\n{stdout}\n{stderr}", output.status);
        Ok(stdout.into_owned())
    }

    /// What `leasehold get` tells of a lock.
    pub fn get_lock(&self, name: impl AsRef<OsStr>) -> Result<Value> {
        let mut get = Command::new("leasehold");
        Ok(serde_json::from_str(&self.run(get.args(["get", "-o", "json"]).arg(name))?)?)
    }

    /// The token of the first holder of a lock.
    pub fn holder_token(&self, name: &str) -> Option<u64> {
        self.get_lock(name).ok()?["holders"][0]["token"].as_str()?.parse().ok()
    }

    /// How many wait for a lock.
    pub fn waiter_count(&self, name: &str) -> Option<u64> {
        self.get_lock(name).ok()?["waiter_count"].as_u64()
    }
}

impl Drop for DevNode {
    fn drop(&mut self) {
        // One that has ended cannot be killed, and need not.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The address on loopback in a line.
fn find_loopback_address(line: &str) -> Option<String> {
    let port = line.split_once("127.0.0.1:")?.1;
    let end = port.find(|c: char| !c.is_ascii_digit()).unwrap_or(port.len());
    Some(format!("127.0.0.1:{}", &port[..end]))
}
