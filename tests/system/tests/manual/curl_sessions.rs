//! Runs the `curl` commands of docs/http.md and docs/dapr.md against `leasehold dev`, and compares the output.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::transcript::IdMap;
use leasehold_system_tests::{CodeBlock, DevNode, code_blocks};

fn is_curl_installed() -> bool {
    let is_installed = Command::new("curl").arg("--version").output().is_ok();
    if !is_installed {
        leasehold_testkit::report_skipped("curl is not installed; the curl commands of the manual are not run");
    }
    is_installed
}

/// Runs each block of `curl` commands after the shell code in `prelude`, and returns the number of such blocks.
fn run_curl_blocks(dev: &DevNode, blocks: &[CodeBlock], prelude: &str) -> Result<usize> {
    let mut ids = IdMap::default();
    let mut block_count = 0;
    for (index, commands) in blocks.iter().enumerate().filter(|(_, block)| block.text.starts_with("curl ")) {
        let expected = blocks.get(index + 1).filter(|block| block.language == "text");
        let expected = expected.with_context(|| format!("no expected output follows:\n{}", commands.text))?;
        let printed = dev.run_shell(&format!("{prelude}\n{}", ids.to_run_ids(&commands.text)))?;
        ids.compare(&expected.text, &printed).with_context(|| format!("{}prints\n{printed}", commands.text))?;
        block_count += 1;
    }
    Ok(block_count)
}

#[test]
fn http_page_session_matches_actual_output() -> Result<()> {
    if !is_curl_installed() {
        return Ok(());
    }
    let blocks = code_blocks(include_str!("../../../../docs/http.md"));
    let dev = DevNode::start()?;
    // Each block runs in a new shell, so the random ids are created once and then assigned in every shell.
    let create_ids = &blocks.iter().find(|block| block.heading == "Hold").context("no block creates the ids")?.text;
    let prelude = dev.run_shell(&format!("set -e\n{create_ids}echo id1=$id1 id2=$id2"))?;
    let block_count = run_curl_blocks(&dev, &blocks, &prelude)?;
    ensure!(block_count >= 5, "only {block_count} blocks were found");
    Ok(())
}

#[test]
fn dapr_page_session_matches_actual_output() -> Result<()> {
    if !is_curl_installed() {
        return Ok(());
    }
    let blocks = code_blocks(include_str!("../../../../docs/dapr.md"));
    ensure!(run_curl_blocks(&DevNode::start()?, &blocks, "")? > 0, "no curl commands were found");
    Ok(())
}
