//! Where the binary under test comes from.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Context, Result, anyhow, ensure};

/// What cargo is told to build it.
const LEASEHOLD_BUILD_ARGS: [&str; 4] = ["-p", "leasehold", "--bin", "leasehold"];

static BINARY: OnceLock<Result<PathBuf, String>> = OnceLock::new();
static FAILPOINTS_BINARY: OnceLock<Result<PathBuf, String>> = OnceLock::new();

/// The `leasehold` binary: `LEASEHOLD_BIN`, or else built, once a process, into the folder and the profile of the test
/// that asks.
pub fn leasehold_binary() -> Result<&'static Path> {
    let found = BINARY.get_or_init(|| find_or_build().map_err(|error| format!("{error:#}")));
    found.as_deref().map_err(|error| anyhow!("no leasehold binary: {error}"))
}

/// The same with failpoints compiled in: `LEASEHOLD_FAILPOINTS_BIN`, or else built, once a process, and put beside the
/// other as `leasehold-failpoints`.
pub fn leasehold_binary_with_failpoints() -> Result<&'static Path> {
    let found = FAILPOINTS_BINARY.get_or_init(|| find_or_build_with_failpoints().map_err(|error| format!("{error:#}")));
    found.as_deref().map_err(|error| anyhow!("no leasehold binary with failpoints: {error}"))
}

/// An example of the client, built like the binary.
pub fn client_example(name: &str) -> Result<PathBuf> {
    build_if_stale(&["-p", "leasehold-client", "--example", name], &Path::new("examples").join(name))
}

fn find_or_build() -> Result<PathBuf> {
    match path_from_env("LEASEHOLD_BIN")? {
        Some(path) => Ok(path),
        None => build_if_stale(&LEASEHOLD_BUILD_ARGS, Path::new("leasehold")),
    }
}

/// Whether a program that cargo built is younger than all that it was made from, by the list that lies beside it. To
/// ask cargo takes minutes where it was built together with others: alone it has other features of its dependencies,
/// and those are compiled once more.
fn is_up_to_date(program: &Path) -> bool {
    let modified_at = |path: &Path| std::fs::metadata(path).and_then(|found| found.modified()).ok();
    let (Some(built_at), Ok(dep_info)) = (modified_at(program), std::fs::read_to_string(program.with_extension("d")))
    else {
        return false;
    };
    let Some((_, sources)) = dep_info.split_once(": ") else { return false };
    // Spaces in names are escaped.
    let sources = sources.trim_end().replace("\\ ", "\0");
    let sources = sources.split(' ').map(|name| PathBuf::from(name.replace('\0', " ")));
    let lock = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../Cargo.lock");
    sources.chain([lock]).all(|source| modified_at(&source).is_some_and(|modified_at| modified_at <= built_at))
}

fn find_or_build_with_failpoints() -> Result<PathBuf> {
    if let Some(path) = path_from_env("LEASEHOLD_FAILPOINTS_BIN")? {
        return Ok(path);
    }
    build(&[&LEASEHOLD_BUILD_ARGS[..], &["--features", "failpoints"]].concat())?;
    let built = profile_dir()?.join("leasehold");
    // A name of its own: the next build without the feature puts the other binary in its place. By rename, because it
    // may be running.
    let (destination, temporary) =
        (built.with_file_name("leasehold-failpoints"), built.with_file_name("leasehold-failpoints.new"));
    std::fs::copy(&built, &temporary).context("the binary with failpoints cannot be copied")?;
    std::fs::rename(&temporary, &destination)?;
    // Nobody is to take what is left there for the other binary.
    std::fs::remove_file(built.with_extension("d")).context("the list of what the binary was made from")?;
    Ok(destination)
}

fn path_from_env(variable: &'static str) -> Result<Option<PathBuf>> {
    std::env::var_os(variable).map(|path| PathBuf::from(path).canonicalize().context(variable)).transpose()
}

/// A program of the workspace, built into the folder and the profile of this one unless it is there already.
fn build_if_stale(arguments: &[&str], program: &Path) -> Result<PathBuf> {
    let program = profile_dir()?.join(program);
    if !is_up_to_date(&program) {
        build(arguments)?;
    }
    Ok(program)
}

fn build(arguments: &[&str]) -> Result<()> {
    let profile = profile_dir()?;
    let target = profile.parent().context("the profile's folder lies in no target folder")?;
    let mut build = crate::child::cargo_command();
    build.arg("build").args(arguments).arg("--target-dir").arg(target);
    if profile.ends_with("release") {
        build.arg("--release");
    }
    build.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."));
    let status = build.status().context("cargo does not start")?;
    ensure!(status.success(), "`cargo build {}` failed: {status}", arguments.join(" "));
    Ok(())
}

/// The folder that cargo puts programs into: of …/target/debug/deps/test-0123 or …/target/debug/measure it is
/// …/target/debug.
pub fn profile_dir() -> Result<PathBuf> {
    let executable = std::env::current_exe()?;
    let mut profile = executable.parent().context("this program lies in no folder")?;
    if profile.ends_with("deps") || profile.ends_with("examples") {
        profile = profile.parent().context("deps lies in no folder")?;
    }
    Ok(profile.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, File};
    use std::time::{Duration, SystemTime};

    #[test]
    fn binary_is_up_to_date_only_if_newer_than_its_sources() {
        let dir = tempfile::tempdir().expect("a temporary folder");
        let (program, source) = (dir.path().join("a b"), dir.path().join("a source.rs"));
        let write = |path: &Path, text: &str| fs::write(path, text).expect("a file in a temporary folder");
        let set_mtime = |path: &Path, at: SystemTime| {
            File::options().write(true).open(path).and_then(|file| file.set_modified(at)).expect("a time of a file");
        };
        write(&program, "");
        assert!(!is_up_to_date(&program), "nobody says what it was made from");
        write(&source, "");
        let escaped = |path: &Path| path.display().to_string().replace(' ', "\\ ");
        write(&dir.path().join("a b.d"), &format!("{}: {}\n", escaped(&program), escaped(&source)));
        let built_at = fs::metadata(&program).and_then(|found| found.modified()).expect("the program");
        let later = built_at + Duration::from_secs(60);
        set_mtime(&program, later);
        assert!(is_up_to_date(&program));
        set_mtime(&source, later + Duration::from_secs(1));
        assert!(!is_up_to_date(&program));
        fs::remove_file(&source).expect("the source");
        assert!(!is_up_to_date(&program));
    }
}
