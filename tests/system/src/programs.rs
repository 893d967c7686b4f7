//! Prepares example programs from the documentation to run in their own directory, against the client libraries in this
//! repository.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use leasehold_testkit::third_party::tools;

const REPO_ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Returns a command that runs a Python program, or `None` if no interpreter with `modules` is available.
pub fn python_command(program: &str, modules: &[&str], dir: &Path) -> Result<Option<Command>> {
    let Some(python) = tools::find_python(&[&["http.client"], modules].concat())? else { return Ok(None) };
    fs::create_dir_all(dir)?;
    let file = dir.join("program.py");
    fs::write(&file, program)?;
    let mut command = python.command();
    command.arg(file).current_dir(dir).env("PYTHONPATH", format!("{REPO_ROOT}/clients/python/src"));
    Ok(Some(command))
}

/// Returns a command that runs a TypeScript program, which must also be valid JavaScript. Returns `None` if the client
/// is not built.
pub fn typescript_command(program: &str, dir: &Path) -> Result<Option<Command>> {
    let Some(node) = tools::find_typescript()? else { return Ok(None) };
    let (file, packages) = (dir.join("program.mjs"), dir.join("node_modules"));
    fs::create_dir_all(&packages)?;
    fs::write(&file, program)?;
    symlink(format!("{REPO_ROOT}/clients/typescript"), packages.join("leasehold"))?;
    let mut command = node.command();
    command.arg(file).current_dir(dir);
    Ok(Some(command))
}
