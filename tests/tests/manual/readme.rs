//! The commands and programs of the README, run as they stand.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::leasehold_binary;
use leasehold_tests::{Dev, fences, programs};
use serde_json::{Deserializer, Value};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The block after the line that begins so.
fn block(beginning: &str) -> Result<String> {
    let readme = std::fs::read_to_string(root().join("README.md"))?;
    let found = fences(&readme).into_iter().find(|fence| fence.before.starts_with(beginning));
    Ok(found.with_context(|| format!("the README has no block after {beginning:?}"))?.text)
}

/// The number that looks like a fencing token.
fn token_in(text: &str) -> Result<String> {
    let digits = |word: &&str| word.len() > 10 && word.bytes().all(|byte| byte.is_ascii_digit());
    Ok(text.split_whitespace().find(digits).with_context(|| format!("no token in {text}"))?.to_owned())
}

#[test]
fn the_commands_of_a_first_lock_work_as_they_stand() -> Result<()> {
    let dev = Dev::start()?;
    let mut token = String::from("TOKEN");
    let mut ran = 0;
    for line in block("From the command line:")?.lines() {
        let output = dev.shell(&line.replace("TOKEN   ", &format!("{token}   ")))?;
        if line.starts_with("leasehold acquire") {
            token = token_in(&output)?;
        }
        if line.starts_with("leasehold lock") {
            ensure!(output.starts_with("holding orders under token "), "{output}");
        }
        ran += 1;
    }
    ensure!(ran >= 5, "only {ran} commands were found");
    Ok(())
}

#[test]
fn curl_takes_keeps_and_releases_a_lock() -> Result<()> {
    if Command::new("curl").arg("--version").output().is_err() {
        leasehold_testkit::report_skipped("curl is not installed; its commands in the README are not run");
        return Ok(());
    }
    let told = Dev::start()?.shell(&block("Acquire a lock from any language")?)?;
    let answers = Deserializer::from_str(&told).into_iter::<Value>().collect::<Result<Vec<_>, _>>()?;
    let [taken, kept, released] = &answers[..] else { anyhow::bail!("not three answers: {told}") };
    ensure!(taken["state"] == "held" && kept["state"] == "held" && released["released"] == true, "{told}");
    ensure!(taken["locks"] == kept["locks"], "it is another lock: {told}");
    Ok(())
}

#[test]
fn the_programs_in_python_and_typescript_hold_a_lock() -> Result<()> {
    let (dev, folder) = (Dev::start()?, tempfile::tempdir()?);
    let python = programs::python(&block("In [Python")?, &[], folder.path())?;
    let typescript = programs::typescript(&block("In [TypeScript")?, folder.path())?;
    for mut program in [python, typescript].into_iter().flatten() {
        let said = dev.run(&mut program)?;
        ensure!(said.starts_with("fencing token "), "{said}");
        ensure!(dev.token("orders").is_none(), "it is still held");
    }
    Ok(())
}

#[test]
fn the_rust_of_the_readme_is_in_the_example_that_is_compiled() -> Result<()> {
    let example = std::fs::read_to_string(root().join("crates/client/examples/first_lock.rs"))?;
    for line in block("In [Rust]")?.lines() {
        ensure!(example.lines().any(|there| there.trim() == line), "first_lock.rs does not have {line:?}");
    }
    Ok(())
}

#[test]
fn the_first_command_shows_what_it_says() -> Result<()> {
    let mut demo = Command::new(leasehold_binary()?)
        .args(["demo", "--exit"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut told = String::new();
    demo.stdout.take().context("a pipe")?.read_to_string(&mut told)?;
    demo.stderr.take().context("a pipe")?.read_to_string(&mut told)?;
    ensure!(demo.wait()?.success(), "{told}");
    for step in ["kill -9", "still token", "bob, first in the queue", "caught up"] {
        ensure!(told.contains(step), "{step:?} is missing in:\n{told}");
    }
    Ok(())
}
