//! Runs docs/tutorial.md and tests/system/transcripts/walkthrough.md against three real nodes, and compares the output.
//!
//! `LEASEHOLD_WALKTHROUGH=write cargo test --workspace --test manual walkthrough` writes the actual output into the
//! pages. Review the diff before committing it.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_system_tests::transcript::{Block, IdMap, Terminal, parse_blocks};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::{LOCAL_CLUSTER_PORTS, free_port_block, leasehold_binary};
use leasehold_testkit::workspace_root;
use tempfile::TempDir;

/// Time allowed for retrying a code block marked `sh again`, which is rerun until its output matches.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
/// A shorter retry timeout for updating a page, whose expected output may still be wrong.
const RETRY_TIMEOUT_WHEN_UPDATING: Duration = Duration::from_secs(3);
/// Maximum time to wait for the next line of output.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(45);
/// The base port in the documentation. All other ports are offsets from it.
const DOCUMENTED_BASE_PORT: u16 = 7400;

/// A shell that runs the commands of a page.
struct Shell {
    process: Child,
    input: ChildStdin,
    output: Receiver<String>,
    dir: TempDir,
    /// Number of blocks sent to the shell. `blocks_finished` counts those whose output has been read.
    blocks_started: usize,
    blocks_finished: usize,
}

impl Shell {
    fn start(port: u16, data: &Path) -> Result<Self> {
        let binary = leasehold_binary()?;
        let path = format!("{}:{}", binary.parent().context("a folder")?.display(), std::env::var("PATH")?);
        let mut process = Command::new("sh")
            .current_dir(workspace_root())
            .env("PATH", path)
            .env("LEASEHOLD_LOCAL_DIR", data)
            .env("LEASEHOLD_LOCAL_PORT", port.to_string())
            .env("LEASEHOLD_BIN", binary)
            .env_remove("LEASEHOLD_ENDPOINTS")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()?;
        let mut input = process.stdin.take().context("a pipe")?;
        let source = BufReader::new(process.stdout.take().context("a pipe")?);
        let (lines, output) = channel();
        std::thread::spawn(move || {
            // Forward lines until the shell exits or the receiver is dropped.
            for line in source.lines().map_while(Result::ok) {
                if lines.send(line).is_err() {
                    break;
                }
            }
        });
        writeln!(input, "exec 2>&1")?;
        Ok(Self { process, input, output, dir: tempfile::tempdir()?, blocks_started: 0, blocks_finished: 0 })
    }

    /// Starts the commands of a block without waiting for them.
    fn start_block(&mut self, commands: &str) -> Result<()> {
        self.blocks_started += 1;
        let file = self.dir.path().join(format!("block-{}", self.blocks_started));
        std::fs::write(&file, commands)?;
        // Redirect stdin so that the commands cannot consume the shell's own input.
        writeln!(self.input, ". {} </dev/null\necho; echo end-of-block-{}", file.display(), self.blocks_started)?;
        Ok(())
    }

    /// Waits for the next block to finish and returns its output.
    fn finish_block(&mut self) -> Result<String> {
        self.blocks_finished += 1;
        ensure!(self.blocks_finished <= self.blocks_started, "the page shows output without a preceding command");
        let end = format!("end-of-block-{}", self.blocks_finished);
        let mut printed = String::new();
        loop {
            let line = self.output.recv_timeout(OUTPUT_TIMEOUT);
            let line = line.map_err(|_| anyhow!("nothing more came for {OUTPUT_TIMEOUT:?} after:\n{printed}"))?;
            if line == end {
                // Remove the newline that `start_block` prints before the end marker.
                ensure!(printed.pop().is_some(), "no blank line before the end marker");
                return Ok(printed);
            }
            // A command prints this notice once it has waited for a second, which depends on the machine's speed.
            if !line.starts_with("leasehold: waiting: ") {
                printed.push_str(&line);
                printed.push('\n');
            }
        }
    }

    fn run(&mut self, commands: &str) -> Result<String> {
        self.start_block(commands)?;
        self.finish_block()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // Kill the shell's whole process group. It may have already exited.
        let kill = format!("kill -s KILL -- -{}", self.process.id());
        let _ = Command::new("sh").args(["-c", &kill]).stderr(Stdio::null()).status();
        let _ = self.process.wait();
    }
}

struct PageRunner {
    port: u16,
    first_terminal: Shell,
    second_terminal: Shell,
    ids: IdMap,
    /// In update mode, the new contents of each output block, by line range. `None` when comparing.
    page_updates: Option<Vec<((usize, usize), String)>>,
}

impl PageRunner {
    fn translate_ports(&self, text: &str, from: u16, to: u16) -> String {
        // The client and peer ports of the three nodes.
        [0, 10, 20, 1, 11, 21].into_iter().fold(text.to_owned(), |text, port| {
            text.replace(&format!("127.0.0.1:{}", from + port), &format!("127.0.0.1:{}", to + port))
        })
    }

    fn rewrite_commands(&self, commands: &str) -> String {
        self.translate_ports(&self.ids.to_run_ids(commands), DOCUMENTED_BASE_PORT, self.port)
    }

    /// Compares the actual output with the page, or records it in update mode.
    fn compare_or_record(&mut self, expected: &str, printed: &str, at: Option<(usize, usize)>) -> Result<()> {
        let printed = self.translate_ports(printed, self.port, DOCUMENTED_BASE_PORT);
        if let Some(updates) = &mut self.page_updates {
            self.ids.record_pairs(expected, &printed);
            if let Some(at) = at {
                updates.push((at, self.ids.to_page_ids(&printed)));
            }
            return Ok(());
        }
        self.ids.compare(expected, &printed)
    }

    fn output_matches(&self, expected: &str, printed: &str) -> bool {
        self.ids.clone().compare(expected, &self.translate_ports(printed, self.port, DOCUMENTED_BASE_PORT)).is_ok()
    }

    fn run_block(&mut self, block: &Block, next: Option<&Block>) -> Result<()> {
        match block {
            Block::Commands { lines, terminal: Terminal::Second, .. } => {
                self.second_terminal.start_block(&self.rewrite_commands(lines))
            }
            Block::Commands { lines, may_retry, .. } => {
                let (expected, output_range) = match next {
                    Some(Block::Output { lines, terminal: Terminal::First, line_range }) => {
                        (lines.as_str(), Some(*line_range))
                    }
                    _ => ("", None),
                };
                let start = Moment::now();
                loop {
                    let commands = self.rewrite_commands(lines);
                    let printed = self.first_terminal.run(&commands)?;
                    let has_time_left = start.elapsed()
                        < if self.page_updates.is_some() { RETRY_TIMEOUT_WHEN_UPDATING } else { RETRY_TIMEOUT };
                    if *may_retry && has_time_left && !self.output_matches(expected, &printed) {
                        continue;
                    }
                    return self
                        .compare_or_record(expected, &printed, output_range)
                        .with_context(|| format!("it printed:\n{printed}"));
                }
            }
            Block::Output { lines, terminal: Terminal::Second, line_range } => {
                let printed = self.second_terminal.finish_block()?;
                self.compare_or_record(lines, &printed, Some(*line_range))
                    .with_context(|| format!("it printed:\n{printed}"))
            }
            Block::Output { .. } => Ok(()),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tutorial_matches_actual_output() -> Result<()> {
    run_page("docs/tutorial.md", 8).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn walkthrough_transcript_matches_actual_output() -> Result<()> {
    run_page("tests/system/transcripts/walkthrough.md", 30).await
}

/// Runs a page, which must have at least `blocks_min` blocks of commands.
async fn run_page(path: &str, blocks_min: usize) -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let file = workspace_root().join(path);
    let page = std::fs::read_to_string(&file)?;
    let blocks = parse_blocks(&page);
    let (port, data) = (free_port_block(LOCAL_CLUSTER_PORTS)?, tempfile::tempdir()?);
    let (data, is_updating) =
        (data.path().join("cluster"), std::env::var("LEASEHOLD_WALKTHROUGH").is_ok_and(|it| it == "write"));
    let mut runner = PageRunner {
        port,
        first_terminal: Shell::start(port, &data)?,
        second_terminal: Shell::start(port, &data)?,
        ids: IdMap::default(),
        page_updates: is_updating.then(Vec::new),
    };
    let mut result = Ok(());
    let mut block_count = 0;
    for (number, block) in blocks.iter().enumerate() {
        let line = match block {
            Block::Commands { line, .. } | Block::Output { line_range: (line, _), .. } => *line,
        };
        block_count += usize::from(matches!(block, Block::Commands { .. }));
        result = runner.run_block(block, blocks.get(number + 1)).with_context(|| format!("{path}, line {line}"));
        if result.is_err() {
            break;
        }
    }
    // Stop all nodes, even if a block failed.
    let script = workspace_root().join("deploy/local/cluster.sh");
    let down = Command::new("bash").arg(script).arg("down").env("LEASEHOLD_LOCAL_DIR", &data).output();
    result?;
    down?;
    ensure!(block_count >= blocks_min, "only {block_count} command blocks found");
    if let Some(updates) = runner.page_updates {
        std::fs::write(&file, rewrite_page(&page, &updates))?;
    }
    Ok(())
}

/// Returns `page` with the contents of its output blocks replaced by `updates`.
fn rewrite_page(page: &str, updates: &[((usize, usize), String)]) -> String {
    let mut text = String::new();
    let mut skip_until_line = None;
    for (number, line) in (1..).zip(page.lines()) {
        if skip_until_line.is_some_and(|end| number < end) {
            continue;
        }
        text.push_str(line);
        text.push('\n');
        if let Some(((_, end), output)) = updates.iter().find(|((start, _), _)| *start == number) {
            skip_until_line = Some(*end);
            text.push_str(output);
        }
    }
    text
}
