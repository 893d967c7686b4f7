//! The servers of docs/migrate.md on loopback, and a shell that runs the page's commands against them.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_testkit::clients::tools::{self, Launcher};
use leasehold_testkit::clients::{Program, RedisServer};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually, free_port, leasehold_binary};
use leasehold_tests::{CodeBlock, code_blocks};
use tempfile::TempDir;

use crate::redis_clients::options_with_redis;

pub(super) const USER: &str = "locks";
pub(super) const PASSWORD: &str = "correct-horse";
pub(super) const REPO_ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

pub(super) const CONNECTION: &str = "Give locks their own connection";
pub(super) const CHECK: &str = "Check what can move";

pub(super) struct Page {
    blocks: Vec<CodeBlock>,
    pub(super) cluster: Cluster,
    pub(super) proxy_address: String,
    pub(super) python: Launcher,
    pub(super) dir: TempDir,
    /// The page's function definitions and variables, which every later block uses.
    prelude: String,
    redis: RedisServer,
    proxy: Option<Program>,
}

impl Page {
    /// Follows the page up to the dry run. Returns `None` if a tool is missing.
    pub(super) async fn set_up() -> Result<Option<Self>> {
        let (Some(redis), Some(python)) = (tools::find_redis_server()?, tools::find_python(&["redis"])?) else {
            return Ok(None);
        };
        if [("haproxy", "-v"), ("socat", "-V")]
            .iter()
            .any(|(tool, flag)| Command::new(tool).arg(flag).output().is_err())
        {
            leasehold_testkit::report_skipped("haproxy or socat is not installed; docs/migrate.md is not run");
            return Ok(None);
        }
        let blocks = code_blocks(&fs::read_to_string(format!("{REPO_ROOT}/docs/migrate.md"))?);
        let dir = tempfile::tempdir()?;
        let password_file = dir.path().join("locks.password");
        fs::write(&password_file, format!("{PASSWORD}\n"))?;
        let config = blocks.iter().find(|block| block.language == "toml").context("no node config")?;
        let config = config.text.replace("/etc/leasehold/locks.password", &password_file.to_string_lossy());
        let cluster = Cluster::start(ClusterOptions { config_lines: vec![config], ..options_with_redis() }).await?;
        let (redis, proxy_address) = (RedisServer::start(&redis).await?, format!("127.0.0.1:{}", free_port()?));
        let mut page = Self { blocks, cluster, proxy_address, python, dir, prelude: String::new(), redis, proxy: None };

        page.run(CONNECTION)?;
        let redis_function = page.block(CONNECTION, "sh")?.text.lines().next().context("an empty block")?;
        page.prelude = format!("{redis_function}\n{}", page.block(CHECK, "sh")?.text);
        let config = page.localize(&page.block("Put a proxy in front of Redis", "haproxy")?.text);
        fs::write(page.dir.path().join("haproxy.cfg"), config)?;
        let mut haproxy = Command::new("haproxy");
        haproxy.args(["-db", "-f", "haproxy.cfg"]).current_dir(page.dir.path());
        let haproxy = Program::start("haproxy", haproxy)?;
        let is_up = || async { page.shell("proxy 'show info'").ok() };
        eventually(CLUSTER_TIMEOUT, "haproxy starts", is_up).await.with_context(|| haproxy.diagnostics())?;
        page.proxy = Some(haproxy);
        Ok(Some(page))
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

    /// Runs a script after the prelude, and returns its standard output.
    pub(super) fn shell(&self, script: &str) -> Result<String> {
        let python = self.python.command();
        let dirs = [leasehold_binary()?, python.get_program().as_ref()].into_iter().filter_map(std::path::Path::parent);
        let path: String = dirs.map(|dir| format!("{}:", dir.display())).collect();
        let mut shell = Command::new("sh");
        shell.args(["-ec", &self.localize(&format!("{}\n{script}", self.prelude))]).current_dir(self.dir.path());
        let output = shell.env("PATH", path + &std::env::var("PATH")?).output()?;
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        // `sh -e` ignores a failure before `&&`, unless that list is the last command.
        ensure!(output.status.success(), "{script}\nexited with {}:\n{stdout}{stderr}", output.status);
        Ok(stdout.into_owned())
    }

    /// Replaces the page's addresses and paths with those of this test.
    pub(super) fn localize(&self, text: &str) -> String {
        let mut text =
            text.replace("10.0.0.9:6379", &self.redis.address()).replace("10.0.0.8:6379", &self.proxy_address);
        for id in self.cluster.ids() {
            let node = self.cluster.node(id);
            let check =
                format!("{} check port {}", node.redis_address(), node.http_address().replace("127.0.0.1:", ""));
            text = text
                .replace(&format!("10.0.0.{id}:7403 check port 7402"), &check)
                .replace(&format!("10.0.0.{id}:7403"), &node.redis_address())
                .replace(&format!("10.0.0.{id}:7400"), &node.client_address());
        }
        assert!(!text.contains("10.0.0."), "an address of the page is not mapped to loopback:\n{text}");
        text.replace("/run/haproxy/", "unix@").replace("socat - unix@", "socat - UNIX-CONNECT:")
    }
}
