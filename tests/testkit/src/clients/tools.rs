//! Looks for what a test with published clients needs. What is missing makes the test a loud `SKIPPED: …` line, or
//! fails it where `LEASEHOLD_CLIENTS_REQUIRED` says that it must be there: `1` (everything), or some of the words
//! `redis-server php python node go java chromium`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, bail};

/// Says what must be there.
pub const REQUIRED_ENV_VAR: &str = "LEASEHOLD_CLIENTS_REQUIRED";

/// What runs programs: an interpreter, or a program that was built.
#[derive(Debug, Clone)]
pub struct Launcher {
    program: PathBuf,
    environment: Vec<(&'static str, OsString)>,
}

impl Launcher {
    /// To be given its arguments, and started.
    #[must_use]
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }
}

/// The folder of the client programs, `tests/clients`.
#[must_use]
pub fn programs_dir() -> PathBuf {
    workspace_root().join("tests/clients")
}

/// A Python that has these modules: `LEASEHOLD_PYTHON`, the one that `tests/clients/install` made, or the machine's.
pub fn python(modules: &[&str]) -> Result<Option<Launcher>> {
    let imports = format!("import {}", modules.join(", "));
    let candidates = [
        std::env::var_os("LEASEHOLD_PYTHON").map(PathBuf::from),
        Some(tools_dir().join("python/bin/python")),
        Some(PathBuf::from("python3")),
    ];
    let found =
        candidates.into_iter().flatten().find(|python| command_succeeds(Command::new(python).args(["-c", &imports])));
    let found = found.map(|program| Launcher { program, environment: vec![("PYTHONUNBUFFERED", "1".into())] });
    require_or_skip("python", &format!("no Python has the modules {}", modules.join(", ")), found)
}

/// A Node.js that finds these packages: in `LEASEHOLD_NODE_PATH`, or where `tests/clients/install` put them.
pub fn node(packages: &[&str]) -> Result<Option<Launcher>> {
    let path =
        std::env::var_os("LEASEHOLD_NODE_PATH").map_or_else(|| tools_dir().join("redlock/node_modules"), PathBuf::from);
    let imports: String = packages.iter().map(|package| format!("require('{package}');")).collect();
    let launcher = Launcher { program: "node".into(), environment: vec![("NODE_PATH", path.into_os_string())] };
    let found = command_succeeds(launcher.command().args(["-e", &imports])).then_some(launcher);
    require_or_skip("node", &format!("no Node.js has the packages {}", packages.join(", ")), found)
}

/// A Node.js, if the TypeScript client of this checkout is built.
pub fn typescript() -> Result<Option<Launcher>> {
    let built = workspace_root().join("clients/typescript/dist/esm/index.js").is_file();
    let node = Launcher { program: "node".into(), environment: Vec::new() };
    let found = (built && command_succeeds(node.command().arg("--version"))).then_some(node);
    require_or_skip("node", "the TypeScript client is not built", found)
}

/// A Node.js that can drive a real browser, Debian's chromium: `LEASEHOLD_CHROMIUM`, or the one on the path.
pub fn browser() -> Result<Option<Launcher>> {
    let chromium = std::env::var_os("LEASEHOLD_CHROMIUM").unwrap_or_else(|| "chromium".into());
    let found = command_succeeds(Command::new(&chromium).arg("--version"));
    if require_or_skip("chromium", "no chromium is installed", found.then_some(()))?.is_none() {
        return Ok(None);
    }
    let mut node = node(&[])?;
    if let Some(launcher) = &mut node {
        launcher.environment.push(("LEASEHOLD_CHROMIUM", chromium));
    }
    Ok(node)
}

/// A client program in Go: in `LEASEHOLD_GO_CLIENTS`, or where `tests/clients/install` built it.
pub fn go(program: &str) -> Result<Option<Launcher>> {
    let dir = std::env::var_os("LEASEHOLD_GO_CLIENTS").map_or_else(|| tools_dir().join("go"), PathBuf::from);
    let path = dir.join(program);
    let found = path.is_file().then_some(Launcher { program: path, environment: Vec::new() });
    require_or_skip("go", &format!("the Go program {program} is not built"), found)
}

/// A Java that finds the client programs and their libraries: in `LEASEHOLD_JAVA_CLIENTS`, or where
/// `tests/clients/install` built them.
pub fn java() -> Result<Option<Launcher>> {
    let dir = std::env::var_os("LEASEHOLD_JAVA_CLIENTS").map_or_else(|| tools_dir().join("java"), PathBuf::from);
    let path = std::env::join_paths([dir.join("classes"), dir.join("libraries/*")])?;
    let built = dir.join("classes").is_dir() && command_succeeds(Command::new("java").arg("-version"));
    let found = built.then(|| Launcher { program: "java".into(), environment: vec![("CLASSPATH", path)] });
    require_or_skip("java", "the Java programs are not built", found)
}

/// A Java that finds the Java client of this checkout and its programs: in `LEASEHOLD_JAVA_CLIENT`, or where
/// `tests/clients/install` built them.
pub fn java_client() -> Result<Option<Launcher>> {
    let classes =
        std::env::var_os("LEASEHOLD_JAVA_CLIENT").map_or_else(|| tools_dir().join("java-client"), PathBuf::from);
    let built = classes.is_dir() && command_succeeds(Command::new("java").arg("-version"));
    let found =
        built.then(|| Launcher { program: "java".into(), environment: vec![("CLASSPATH", classes.into_os_string())] });
    require_or_skip("java", "the Java client is not built", found)
}

/// A PHP that has these extensions.
pub fn php(extensions: &[&str]) -> Result<Option<Launcher>> {
    let loaded: Vec<String> = extensions.iter().map(|name| format!("extension_loaded('{name}')")).collect();
    let launcher = Launcher { program: "php".into(), environment: Vec::new() };
    let program = format!("exit({} ? 0 : 1);", loaded.join(" && "));
    let found = command_succeeds(launcher.command().args(["-r", &program])).then_some(launcher);
    require_or_skip("php", &format!("no PHP has the extensions {}", extensions.join(", ")), found)
}

/// A real redis-server: `LEASEHOLD_REDIS_SERVER`, or the one on the path.
pub fn redis_server() -> Result<Option<Launcher>> {
    let program = std::env::var_os("LEASEHOLD_REDIS_SERVER").map_or_else(|| "redis-server".into(), PathBuf::from);
    let found = command_succeeds(Command::new(&program).arg("--version"));
    let found = found.then_some(Launcher { program, environment: Vec::new() });
    require_or_skip("redis-server", "no redis-server is installed", found)
}

/// Dapr's sidecar: `LEASEHOLD_DAPRD`, or the one on the path. Nothing installs it, because building it takes minutes.
#[must_use]
pub fn daprd() -> Option<Launcher> {
    let program = std::env::var_os("LEASEHOLD_DAPRD").map_or_else(|| "daprd".into(), PathBuf::from);
    let found = command_succeeds(Command::new(&program).arg("--version"));
    if !found {
        crate::report_skipped("no daprd is installed; only its component is run (LEASEHOLD_DAPRD names one)");
    }
    found.then_some(Launcher { program, environment: Vec::new() })
}

fn require_or_skip<T>(tool: &str, missing: &str, found: Option<T>) -> Result<Option<T>> {
    if found.is_none() {
        let required = std::env::var(REQUIRED_ENV_VAR).unwrap_or_default();
        if required == "1" || required.split_whitespace().any(|required| required == tool) {
            bail!("{missing}, and {REQUIRED_ENV_VAR} is {required:?}");
        }
        crate::report_skipped(&format!("{missing} (tests/clients/install installs it)"));
    }
    Ok(found)
}

fn command_succeeds(command: &mut Command) -> bool {
    let quiet = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    quiet.status().is_ok_and(|status| status.success())
}

fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn tools_dir() -> PathBuf {
    workspace_root().join("target/tools")
}
