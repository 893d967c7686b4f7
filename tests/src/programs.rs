//! Programs of a page that use the clients of this checkout, in a folder of their own.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use leasehold_testkit::clients::tools;

const REPO_ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// A program in Python. None: no Python has these modules.
pub fn python(program: &str, modules: &[&str], dir: &Path) -> Result<Option<Command>> {
    let Some(python) = tools::python(&[&["http.client"], modules].concat())? else { return Ok(None) };
    fs::create_dir_all(dir)?;
    let file = dir.join("program.py");
    fs::write(&file, program)?;
    let mut command = python.command();
    command.arg(file).current_dir(dir).env("PYTHONPATH", format!("{REPO_ROOT}/clients/python/src"));
    Ok(Some(command))
}

/// A program in TypeScript that is JavaScript, too. None: the client is not built.
pub fn typescript(program: &str, dir: &Path) -> Result<Option<Command>> {
    let Some(node) = tools::typescript()? else { return Ok(None) };
    let (file, packages) = (dir.join("program.mjs"), dir.join("node_modules"));
    fs::create_dir_all(&packages)?;
    fs::write(&file, program)?;
    symlink(format!("{REPO_ROOT}/clients/typescript"), packages.join("leasehold"))?;
    let mut command = node.command();
    command.arg(file).current_dir(dir);
    Ok(Some(command))
}
