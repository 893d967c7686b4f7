//! Runs the commands and programs of docs/redis.md and tests/system/transcripts/redis.md against `leasehold dev`, and
//! compares the output.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use leasehold_testkit::clients::tools;
use leasehold_testkit::cluster::leasehold_binary;
use leasehold_testkit::seeded::workspace_root;
use leasehold_tests::{lock_default_ports, transcript::IdMap};

/// The ports used in the documentation, each with the label under which `leasehold dev` prints the actual port.
const DOCUMENTED_PORTS: [(&str, &str); 3] = [("7400", "gRPC"), ("7402", "HTTP"), ("7403", "Redis")];

/// The hosts used in the documentation. All of them map to the single dev node.
const DOCUMENTED_HOSTS: [&str; 3] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];

/// A `leasehold dev` process that is killed on drop.
struct RedisDevNode {
    child: Child,
    /// Maps each documented port to this node's port.
    ports: Vec<(&'static str, String)>,
}

impl RedisDevNode {
    fn start() -> Result<Self> {
        let mut command = Command::new(leasehold_binary()?);
        let _ports = lock_default_ports();
        let mut child = command.arg("dev").stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let stdout = BufReader::new(child.stdout.take().context("a pipe")?);
        let mut dev = Self { child, ports: Vec::new() };
        for line in stdout.lines() {
            let line = line?;
            let mut words = line.split_whitespace();
            let Some(page) = words.next().and_then(|word| DOCUMENTED_PORTS.iter().find(|(_, name)| *name == word))
            else {
                continue;
            };
            let address = words.next().context("no address")?.trim_start_matches("http://");
            let port = address.split(['/', ':']).nth(1).context("a port")?;
            dev.ports.push((page.0, port.to_owned()));
            if dev.ports.len() == DOCUMENTED_PORTS.len() {
                break;
            }
        }
        ensure!(dev.ports.len() == DOCUMENTED_PORTS.len(), "dev printed only {:?}", dev.ports);
        Ok(dev)
    }

    /// Runs a code block and returns its output. For shell blocks, this includes stderr.
    fn run_block(&self, language: &str, lines: &str) -> Result<String> {
        let lines = DOCUMENTED_HOSTS.iter().fold(lines.to_owned(), |lines, node| lines.replace(node, "127.0.0.1"));
        let lines = self.ports.iter().fold(lines, |lines, (page, port)| lines.replace(page, port));
        let mut command = match language {
            "python" => tools::find_python(&["redis"])?.context("a Python")?.command(),
            "js" => tools::find_nodejs(&["ioredis", "redlock"])?.context("a Node.js")?.command(),
            _ => Command::new("sh"),
        };
        command.arg(if language == "js" { "-e" } else { "-c" });
        // Merge stderr into stdout to preserve their order.
        command.arg(if language == "sh" { format!("exec 2>&1\n{lines}") } else { lines.clone() });
        let dir = leasehold_binary()?.parent().context("a folder")?;
        command.env("PATH", format!("{}:{}", dir.display(), std::env::var("PATH")?));
        let client = self.ports.iter().find(|(page, _)| *page == "7400").context("a port")?;
        let output = command.env("LEASEHOLD_ENDPOINTS", format!("127.0.0.1:{}", client.1)).output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{lines}\nexited with {}: {stderr}", output.status);
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

impl Drop for RedisDevNode {
    fn drop(&mut self) {
        // The process may have already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the language and contents of each fenced block in a page.
fn parse_code_blocks(page: &str) -> Vec<(String, String)> {
    let mut blocks = Vec::new();
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        if let Some(language) = line.strip_prefix("```") {
            let body: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
            blocks.push((language.to_owned(), body.join("\n") + "\n"));
        }
    }
    blocks
}

/// Replaces loopback ports with a placeholder, because client ports are ephemeral.
fn mask_client_ports(text: &str) -> String {
    let mut parts = text.split("127.0.0.1:");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + "127.0.0.1:PORT" + part.trim_start_matches(|c: char| c.is_ascii_digit()))
}

#[test]
fn redis_page_and_transcript_match_actual_output() -> Result<()> {
    let clients =
        (tools::find_redis_server()?, tools::find_python(&["redis"])?, tools::find_nodejs(&["ioredis", "redlock"])?);
    let (Some(_), Some(_), Some(_)) = clients else { return Ok(()) };
    if Command::new("curl").arg("--version").output().is_err() {
        leasehold_testkit::report_skipped("curl is not installed; the commands of docs/redis.md are not run");
        return Ok(());
    }
    run_page("docs/redis.md", 4)?;
    run_page("tests/system/transcripts/redis.md", 7)
}

/// Runs a page, which must have at least `blocks_min` blocks of commands.
fn run_page(path: &str, blocks_min: usize) -> Result<()> {
    let page = std::fs::read_to_string(workspace_root().join(path))?;
    let dev = RedisDevNode::start()?;
    let mut ids = IdMap::default();
    let mut block_count = 0;
    let blocks = parse_code_blocks(&page);
    for pair in blocks.windows(2) {
        let [(language, lines), (next, expected)] = pair else { continue };
        if !["sh", "python", "js"].contains(&language.as_str()) {
            continue;
        }
        ensure!(next == "text", "no expected output follows:\n{lines}");
        let printed = dev.run_block(language, lines)?;
        ids.compare(&mask_client_ports(expected), &mask_client_ports(&printed))
            .with_context(|| format!("{path}: {lines}prints\n{printed}"))?;
        block_count += 1;
    }
    ensure!(block_count >= blocks_min, "only {block_count} blocks were found");
    Ok(())
}
