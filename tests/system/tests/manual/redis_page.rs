//! Runs the commands and programs of docs/redis.md and tests/system/transcripts/redis.md against `leasehold dev`, and
//! compares the output.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::{CodeBlock, DevNode, code_blocks, transcript::IdMap};
use leasehold_testkit::third_party::tools;
use leasehold_testkit::workspace_root;

/// The hosts used in the documentation. All of them map to the single dev node.
const DOCUMENTED_HOSTS: [&str; 3] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];

/// Runs a code block and returns its output. For shell blocks, this includes stderr.
fn run_block(dev: &DevNode, block: &CodeBlock) -> Result<String> {
    let lines = DOCUMENTED_HOSTS.iter().fold(block.text.clone(), |lines, host| lines.replace(host, "127.0.0.1"));
    let lines = dev.substitute_ports(&lines);
    let (mut command, flag, program) = match block.language.as_str() {
        "python" => (tools::find_python(&["redis"])?.context("a Python")?.command(), "-c", lines),
        "js" => (tools::find_nodejs(&["ioredis", "redlock"])?.context("a Node.js")?.command(), "-e", lines),
        // Merge stderr into stdout to preserve their order.
        _ => (Command::new("sh"), "-c", format!("exec 2>&1\n{lines}")),
    };
    dev.run_program(command.args([flag, &program])).context(program)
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
    let dev = DevNode::start()?;
    let mut ids = IdMap::default();
    let mut block_count = 0;
    let blocks = code_blocks(&page);
    for pair in blocks.windows(2) {
        let [block, expected] = pair else { continue };
        if !["sh", "python", "js"].contains(&block.language.as_str()) {
            continue;
        }
        ensure!(expected.language == "text", "no expected output follows:\n{}", block.text);
        let printed = run_block(&dev, block)?;
        ids.compare(&mask_client_ports(&expected.text), &mask_client_ports(&printed))
            .with_context(|| format!("{path}: {}prints\n{printed}", block.text))?;
        block_count += 1;
    }
    ensure!(block_count >= blocks_min, "only {block_count} blocks were found");
    Ok(())
}
