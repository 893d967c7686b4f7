//! Runs the commands and programs in the README, docs/clients.md and docs/concepts.md verbatim.

use std::io::Read;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::transcript::IdMap;
use leasehold_system_tests::{DevNode, code_blocks, lock_default_ports, programs};
use leasehold_testkit::cluster::leasehold_binary;
use leasehold_testkit::workspace_root;

use crate::cluster_script::ClusterScript;

/// Returns the code block that follows the line starting with `prefix`.
fn code_block_after(prefix: &str) -> Result<String> {
    let read = |page| std::fs::read_to_string(workspace_root().join(page));
    let readme = read("README.md")? + &read("docs/clients.md")?;
    let found = code_blocks(&readme).into_iter().find(|block| block.preceding_line.starts_with(prefix));
    Ok(found.with_context(|| format!("neither page has a block after {prefix:?}"))?.text)
}

/// Returns the first number in `text` that looks like a fencing token.
fn find_token(text: &str) -> Result<String> {
    let digits = |word: &&str| word.len() > 10 && word.bytes().all(|byte| byte.is_ascii_digit());
    Ok(text.split_whitespace().find(digits).with_context(|| format!("no token in {text}"))?.to_owned())
}

#[test]
fn readme_cli_commands_succeed() -> Result<()> {
    let dev = DevNode::start()?;
    let mut token = String::from("TOKEN");
    let mut command_count = 0;
    for line in code_block_after("From the command line:")?.lines() {
        let output = dev.run_shell(&line.replace("TOKEN   ", &format!("{token}   ")))?;
        if line.starts_with("leasehold acquire") {
            token = find_token(&output)?;
        }
        if line.starts_with("leasehold lock") {
            ensure!(output.starts_with("holding orders under token "), "{output}");
        }
        command_count += 1;
    }
    ensure!(command_count >= 5, "only {command_count} commands were found");
    Ok(())
}

#[test]
fn readme_lock_from_grpcurl_survives_partition() -> Result<()> {
    if Command::new("grpcurl").arg("--version").output().is_err() {
        leasehold_testkit::report_skipped("grpcurl is not installed; the README's local cluster is not run");
        return Ok(());
    }
    let script = ClusterScript::new()?;
    let commands = code_block_after("Start a local cluster")?
        .replace("$PWD/target/debug", &script.binary.parent().context("a directory")?.to_string_lossy())
        .replace("127.0.0.1:7400", &script.client_address(1))
        .replace("127.0.0.1:7410", &script.client_address(2))
        .replace("127.0.0.1:7420", &script.client_address(3));
    // A second run must not wait for the lock of the first.
    for _ in 0..2 {
        let mut shell = script.command("sh");
        // Node 1 is the default endpoint.
        shell.args(["-ec", &commands]).current_dir(workspace_root());
        let output = shell.env("LEASEHOLD_ENDPOINTS", script.client_address(1)).output()?;
        let (stdout, stderr) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
        ensure!(output.status.success() && stderr.contains("is cut off from the others"), "{stdout}{stderr}");
        ensure!(stdout.matches("validForMs").count() == 2, "Lock and Renew should both return a validity: {stdout}");
        let token = find_token(&stdout.replace('"', " "))?;
        ensure!(stdout.matches(&token).count() == 2, "Lock and get should show the same token: {stdout}");
    }
    Ok(())
}

#[test]
fn readme_python_and_typescript_programs_acquire_and_release() -> Result<()> {
    let (dev, dir) = (DevNode::start()?, tempfile::tempdir()?);
    let readme = programs::python_command(&code_block_after("In your application")?, &[], &dir.path().join("readme"))?;
    let python = programs::python_command(&code_block_after("In [Python")?, &[], dir.path())?;
    let typescript = programs::typescript_command(&code_block_after("In [TypeScript")?, dir.path())?;
    for mut program in [readme, python, typescript].into_iter().flatten() {
        let output = dev.run_program(&mut program)?;
        ensure!(output.starts_with("fencing token "), "{output}");
        ensure!(dev.holder_token("orders").is_none(), "the lock is still held");
    }
    Ok(())
}

#[test]
fn namespace_example_matches_actual_output() -> Result<()> {
    let mut blocks = code_blocks(&std::fs::read_to_string(workspace_root().join("docs/concepts.md"))?);
    blocks.retain(|block| block.heading == "Namespaces");
    let [acquire, list, expected] = &blocks[..] else { anyhow::bail!("expected three blocks: {blocks:?}") };
    let dev = DevNode::start()?;
    for line in acquire.text.lines() {
        // With `--try`, a conflict fails the test instead of waiting for the first lease to expire.
        dev.run_shell(&format!("{line} --try"))?;
    }
    IdMap::default().compare(&expected.text, &dev.run_shell(&list.text)?)
}

#[test]
fn readme_rust_snippet_matches_compiled_example() -> Result<()> {
    let example = std::fs::read_to_string(workspace_root().join("crates/client/examples/first_lock.rs"))?;
    for line in code_block_after("In [Rust]")?.lines() {
        ensure!(example.lines().any(|there| there.trim() == line), "first_lock.rs lacks {line:?}");
    }
    Ok(())
}

#[test]
fn demo_command_prints_expected_steps() -> Result<()> {
    let _ports = lock_default_ports();
    let mut demo = Command::new(leasehold_binary()?)
        .args(["demo", "--exit"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut output = String::new();
    demo.stdout.take().context("a pipe")?.read_to_string(&mut output)?;
    demo.stderr.take().context("a pipe")?.read_to_string(&mut output)?;
    ensure!(demo.wait()?.success(), "{output}");
    for step in ["kill -9", "still token", "bob, first in the queue", "caught up"] {
        ensure!(output.contains(step), "{step:?} missing from:\n{output}");
    }
    Ok(())
}
