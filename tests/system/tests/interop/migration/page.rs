//! The servers of docs/migrate.md on loopback, and a shell that runs the page's commands against them.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::{CodeBlock, code_blocks};
use leasehold_testkit::cluster::{ClusterOptions, free_port, leasehold_binary};
use leasehold_testkit::third_party::tools::{self, Launcher};
use leasehold_testkit::third_party::{Program, RedisServer};
use tempfile::TempDir;

use crate::secured::SecuredCluster;

pub(super) const USER: &str = "locks";
pub(super) const PASSWORD: &str = "correct-horse";

pub(super) const CONNECTION: &str = "Give locks their own connection";
pub(super) const PREPARE: &str = "Prepare";

pub(super) struct Page {
    blocks: Vec<CodeBlock>,
    pub(super) nodes: SecuredCluster,
    pub(super) redis: RedisServer,
    pub(super) proxy_address: String,
    pub(super) dir: TempDir,
    /// The page's function definitions and variables, which every later block uses.
    pub(super) prelude: String,
    proxy: Option<Program>,
}

impl Page {
    /// Follows the page up to `prepare`. Returns `None` if a tool is missing.
    pub(super) async fn set_up() -> Result<Option<Self>> {
        let Some(redis) = tools::find_redis_server()? else { return Ok(None) };
        if Command::new("haproxy").arg("-v").output().is_err() {
            leasehold_testkit::report_skipped("haproxy is not installed; docs/migrate.md is not run");
            return Ok(None);
        }
        let blocks = code_blocks(include_str!("../../../../../docs/migrate.md"));
        let dir = tempfile::tempdir()?;
        let password_file = dir.path().join("locks.password");
        fs::write(&password_file, format!("{PASSWORD}\n"))?;
        let config = blocks.iter().find(|block| block.language == "toml").context("no node config")?;
        let config = config.text.replace("/etc/leasehold/locks.password", &password_file.to_string_lossy());
        let options = ClusterOptions { config_lines: vec![config], ..ClusterOptions::default() };
        let nodes = SecuredCluster::start(dir.path(), options).await?;
        let redis = start_durable_redis(&redis, &dir, "users.acl").await?;
        let proxy_address = format!("127.0.0.1:{}", free_port()?);
        let mut page = Self { blocks, nodes, redis, proxy_address, dir, prelude: String::new(), proxy: None };

        page.run(CONNECTION)?;
        let redis_function = page.block(CONNECTION, "sh")?.text.lines().next().context("an empty block")?;
        page.prelude = format!("{redis_function}\n{}", page.block(PREPARE, "sh")?.text);
        Ok(Some(page))
    }

    /// Kills the proxy if it runs, and starts it with the page's config file.
    pub(super) fn restart_proxy(&mut self) -> Result<()> {
        self.proxy = None;
        let config = self.localize(&self.block("Put a proxy in front of both", "haproxy")?.text);
        fs::write(self.dir.path().join("haproxy.cfg"), config.replace("PASSWORD", PASSWORD))?;
        let mut haproxy = Command::new("haproxy");
        haproxy.args(["-db", "-f", "haproxy.cfg"]).current_dir(self.dir.path());
        self.proxy = Some(Program::start("haproxy", haproxy)?);
        Ok(())
    }

    pub(super) fn proxy_diagnostics(&self) -> String {
        self.proxy.as_ref().map(Program::diagnostics).unwrap_or_default()
    }

    pub(super) fn block(&self, heading: &str, language: &str) -> Result<&CodeBlock> {
        let block = self.blocks.iter().find(|block| block.heading == heading && block.language == language);
        block.with_context(|| format!("no {language} block under {heading:?}"))
    }

    /// Runs the last commands under a heading, and compares their output with the page.
    pub(super) fn run(&self, heading: &str) -> Result<()> {
        let block = self.blocks.iter().rfind(|block| block.heading == heading && block.language == "sh");
        self.check_output(heading, &self.shell(&block.with_context(|| format!("no commands in {heading:?}"))?.text)?)
    }

    /// Numbers and plurals may differ, and a line `…` stands for any number of lines.
    pub(super) fn check_output(&self, heading: &str, printed: &str) -> Result<()> {
        let mask = |text: &str| -> Vec<String> {
            let has_no_number = |word: &&str| !word.starts_with(|c: char| c.is_ascii_digit());
            let lines = text.lines().filter(|line| !line.is_empty());
            lines.map(|line| line.replace("locks", "lock").split(' ').filter(has_no_number).collect()).collect()
        };
        let (expected, actual) = (mask(&self.block(heading, "text")?.text), mask(printed));
        let is_match = match expected.iter().position(|line| line == "…") {
            Some(gap) => actual.starts_with(&expected[..gap]) && actual.ends_with(&expected[gap + 1..]),
            None => actual == expected,
        };
        ensure!(is_match, "the commands under {heading:?} printed:\n{printed}");
        Ok(())
    }

    /// Returns a shell that runs a script without the prelude.
    pub(super) fn command(&self, script: &str) -> Result<Command> {
        let binaries = leasehold_binary()?.parent().context("the binary has no directory")?;
        let mut shell = Command::new("sh");
        shell.args(["-ec", &self.localize(script)]).current_dir(self.dir.path());
        shell.env("PATH", format!("{}:{}", binaries.display(), std::env::var("PATH")?));
        Ok(shell)
    }

    /// Runs a script after the prelude, and returns its standard output.
    pub(super) fn shell(&self, script: &str) -> Result<String> {
        let output = self.command(&format!("{}\n{script}", self.prelude))?.output()?;
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(output.status.success(), "{script}\nexited with {}:\n{stdout}{stderr}", output.status);
        Ok(stdout.into_owned())
    }

    /// Replaces the page's addresses and paths with those of this test.
    pub(super) fn localize(&self, text: &str) -> String {
        let mut text =
            text.replace("10.0.0.9:6379", &self.redis.address()).replace("10.0.0.8:6379", &self.proxy_address);
        for id in self.nodes.cluster.ids() {
            let node = self.nodes.cluster.node(id);
            text = text
                .replace(&format!("10.0.0.{id}:7403"), &node.redis_address())
                .replace(&format!("10.0.0.{id}:7400"), &node.client_address());
        }
        assert!(!text.contains("10.0.0."), "an address of the page is not mapped to loopback:\n{text}");
        text.replace("/etc/haproxy/", "").replace("~/setup/", "")
    }
}

/// Starts a Redis that syncs every write, and keeps its users in a file of `dir`.
pub(super) async fn start_durable_redis(redis: &Launcher, dir: &TempDir, users_file: &str) -> Result<RedisServer> {
    let users = dir.path().join(users_file);
    fs::write(&users, "")?;
    RedisServer::start_with(redis, &format!("aclfile {}\nappendonly yes\nappendfsync always\n", users.display()), &[])
        .await
}
