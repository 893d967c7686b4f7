//! Locates or builds the binary under test.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Context, Result, anyhow, ensure};

use crate::child::{OPTIMIZED_VARIABLE, cargo_command, optimized_cargo_command};

const LEASEHOLD_BUILD_ARGS: [&str; 4] = ["-p", "leasehold", "--bin", "leasehold"];

static BINARY_PATH: OnceLock<Result<PathBuf, String>> = OnceLock::new();
static FAILPOINTS_BINARY_PATH: OnceLock<Result<PathBuf, String>> = OnceLock::new();

/// Returns the path of the `leasehold` binary. Uses `LEASEHOLD_BIN` if it is set. Otherwise builds the binary, at most
/// once per process, with the calling test's target directory and profile.
pub fn leasehold_binary() -> Result<&'static Path> {
    let found = BINARY_PATH.get_or_init(|| find_or_build_binary().map_err(|error| format!("{error:#}")));
    found.as_deref().map_err(|error| anyhow!("no leasehold binary: {error}"))
}

/// Like `leasehold_binary`, but with failpoints compiled in. Uses `LEASEHOLD_FAILPOINTS_BIN` if it is set. Otherwise
/// builds the binary once per process and stores it next to the regular one as `leasehold-failpoints`.
pub fn leasehold_binary_with_failpoints() -> Result<&'static Path> {
    let found =
        FAILPOINTS_BINARY_PATH.get_or_init(|| find_or_build_with_failpoints().map_err(|error| format!("{error:#}")));
    found.as_deref().map_err(|error| anyhow!("no leasehold binary with failpoints: {error}"))
}

/// Returns the path of one of the client crate's examples, building it if necessary.
pub fn client_example_binary(name: &str) -> Result<PathBuf> {
    build_if_stale(&["-p", "leasehold-client", "--example", name], &Path::new("examples").join(name))
}

fn find_or_build_binary() -> Result<PathBuf> {
    match path_from_env("LEASEHOLD_BIN")? {
        Some(path) => Ok(path),
        None => build_if_stale(&LEASEHOLD_BUILD_ARGS, Path::new("leasehold")),
    }
}

/// Returns whether `program` is newer than all sources in its dep-info file.
///
/// Invoking cargo instead can take minutes: if the program was built together with other packages, building it alone
/// changes the features of its dependencies and recompiles them.
fn is_up_to_date(program: &Path) -> bool {
    let modified_at = |path: &Path| std::fs::metadata(path).and_then(|found| found.modified()).ok();
    let Some(built_at) = modified_at(program) else { return false };
    let Ok(dep_info) = std::fs::read_to_string(program.with_extension("d")) else { return false };
    let Some((_, sources)) = dep_info.split_once(": ") else { return false };
    // Spaces in paths are escaped.
    let sources = sources.trim_end().replace("\\ ", "\0");
    let sources = sources.split(' ').map(|name| PathBuf::from(name.replace('\0', " ")));
    let lock = crate::workspace_root().join("Cargo.lock");
    sources.chain([lock]).all(|source| modified_at(&source).is_some_and(|modified_at| modified_at <= built_at))
}

fn find_or_build_with_failpoints() -> Result<PathBuf> {
    if let Some(path) = path_from_env("LEASEHOLD_FAILPOINTS_BIN")? {
        return Ok(path);
    }
    cargo_build(&[&LEASEHOLD_BUILD_ARGS[..], &["--features", "failpoints"]].concat())?;
    let built = profile_dir()?.join("leasehold");
    // Copy the binary to a separate name, because the next build without the feature overwrites it. Install the copy by
    // renaming, because the previous one may be running.
    let (destination, temporary) =
        (built.with_file_name("leasehold-failpoints"), built.with_file_name("leasehold-failpoints.new"));
    std::fs::copy(&built, &temporary).context("the binary with failpoints cannot be copied")?;
    std::fs::rename(&temporary, &destination)?;
    // Remove the dep-info file so that this build is not mistaken for an up-to-date regular binary.
    std::fs::remove_file(built.with_extension("d")).context("the list of what the binary was made from")?;
    Ok(destination)
}

fn path_from_env(variable: &'static str) -> Result<Option<PathBuf>> {
    std::env::var_os(variable).map(|path| PathBuf::from(path).canonicalize().context(variable)).transpose()
}

/// Builds a workspace program into the current profile directory unless it is up to date. Returns its path.
fn build_if_stale(arguments: &[&str], program: &Path) -> Result<PathBuf> {
    let program = profile_dir()?.join(program);
    if !is_up_to_date(&program) {
        cargo_build(arguments)?;
    }
    Ok(program)
}

fn cargo_build(arguments: &[&str]) -> Result<()> {
    let profile = profile_dir()?;
    let target = profile.parent().context("cannot find the target directory")?;
    let is_optimized = std::env::var_os(OPTIMIZED_VARIABLE).is_some();
    let mut build = if is_optimized { optimized_cargo_command() } else { cargo_command() };
    build.arg("build").args(arguments).arg("--target-dir").arg(target);
    if profile.ends_with("release") {
        build.arg("--release");
    }
    build.current_dir(crate::workspace_root());
    let status = build.status().context("cannot start cargo")?;
    ensure!(status.success(), "`cargo build {}` failed: {status}", arguments.join(" "));
    Ok(())
}

/// Returns cargo's output directory for the current profile. For example, this is …/target/debug for both
/// …/target/debug/build/PACKAGE/0123/out/test-0123 and …/target/debug/failover.
pub fn profile_dir() -> Result<PathBuf> {
    let executable = std::env::current_exe()?;
    // Cargo locks this file during a build.
    let profile = executable.ancestors().find(|dir| dir.join(".cargo-lock").exists());
    Ok(profile.with_context(|| format!("{} is not in a target directory", executable.display()))?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, File};
    use std::time::{Duration, SystemTime};

    #[test]
    fn binary_is_up_to_date_only_if_newer_than_its_sources() {
        let dir = tempfile::tempdir().expect("create a temp dir");
        let (program, source) = (dir.path().join("a b"), dir.path().join("a source.rs"));
        let write = |path: &Path, text: &str| fs::write(path, text).expect("write a temp file");
        let set_mtime = |path: &Path, at: SystemTime| {
            File::options().write(true).open(path).and_then(|file| file.set_modified(at)).expect("set the mtime");
        };
        write(&program, "");
        assert!(!is_up_to_date(&program), "there is no dependency file");
        write(&source, "");
        let escaped = |path: &Path| path.display().to_string().replace(' ', "\\ ");
        write(&dir.path().join("a b.d"), &format!("{}: {}\n", escaped(&program), escaped(&source)));
        let built_at = fs::metadata(&program).and_then(|found| found.modified()).expect("read the mtime");
        let later = built_at + Duration::from_secs(60);
        set_mtime(&program, later);
        assert!(is_up_to_date(&program));
        set_mtime(&source, later + Duration::from_secs(1));
        assert!(!is_up_to_date(&program));
        fs::remove_file(&source).expect("remove the source");
        assert!(!is_up_to_date(&program));
    }
}
