//! Runs the `curl` commands of docs/http.md and docs/dapr.md against `leasehold dev`, and compares the output.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::transcript::IdMap;
use leasehold_system_tests::{CodeBlock, DevNode, code_blocks};

fn is_installed(program: &str) -> bool {
    let is_installed = Command::new(program).arg("--version").output().is_ok();
    if !is_installed {
        leasehold_testkit::report_skipped(&format!("{program} is not installed; the pages that use it are not run"));
    }
    is_installed
}

/// Returns the value of the JSON field `handle` in `text`.
fn find_handle(text: &str) -> Option<&str> {
    text.split_once("\"handle\":")?.1.split('"').nth(1)
}

/// Runs each block that calls `program`, compares its output with the next block, and returns the number of such
/// blocks. `HANDLE` in a command stands for the last lock handle that was printed. The blocks share the variable `id`.
pub(crate) fn run_session(dev: &DevNode, blocks: &[CodeBlock], program: &str) -> Result<usize> {
    let mut ids = IdMap::default();
    let mut handle = String::new();
    let mut block_count = 0;
    let id_file = tempfile::NamedTempFile::new()?;
    let id_file = id_file.path().display();
    let calls_program = |block: &CodeBlock| block.text.lines().any(|line| line.starts_with(program));
    for (index, commands) in blocks.iter().enumerate().filter(|(_, block)| calls_program(block)) {
        let expected = blocks.get(index + 1).filter(|block| block.language == "text");
        let expected = expected.with_context(|| format!("no expected output follows:\n{}", commands.text))?;
        let script = ids.to_run_ids(&commands.text).replace("HANDLE", &handle);
        let mut printed = dev.run_shell(&format!("set -e\nid=$(cat '{id_file}')\n{script}\necho $id >'{id_file}'"))?;
        if let (Some(on_page), Some(in_run)) = (find_handle(&expected.text), find_handle(&printed)) {
            handle = in_run.to_owned();
            printed = printed.replace(&handle, on_page);
        }
        ids.compare(&expected.text, &printed).with_context(|| format!("{}prints\n{printed}", commands.text))?;
        block_count += 1;
    }
    Ok(block_count)
}

#[test]
fn http_page_session_matches_actual_output() -> Result<()> {
    if !is_installed("curl") || !is_installed("jq") {
        return Ok(());
    }
    let blocks = code_blocks(include_str!("../../../../docs/http.md"));
    let block_count = run_session(&DevNode::start()?, &blocks, "curl ")?;
    ensure!(block_count >= 5, "only {block_count} blocks were found");
    Ok(())
}

#[test]
fn dapr_page_session_matches_actual_output() -> Result<()> {
    if !is_installed("curl") {
        return Ok(());
    }
    let blocks = code_blocks(include_str!("../../../../docs/dapr.md"));
    ensure!(run_session(&DevNode::start()?, &blocks, "curl ")? > 0, "no curl commands were found");
    Ok(())
}
