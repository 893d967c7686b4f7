//! A node of a nemesis run: a process on its own host, started through optional wrapper commands.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::send_signal;
use rustix::process::Signal;

use super::panics::START_MARKER;
use super::target::{NodeSpec, StartOptions, Target};

const LOG_TAIL_BYTES_MAX: u64 = 16 << 10;

/// The wrapper commands and environment with which a node is launched.
#[derive(Debug, Clone, Default)]
pub struct LaunchWrapper {
    /// Command prefix that enters the node's network namespace.
    pub netns_prefix: Vec<String>,
    /// Offset of the node's monotonic clock from the driver's, if time namespaces are available.
    pub monotonic_offset_s: Option<i64>,
    /// Paths of libfaketime and of the file that holds the wall clock offset.
    pub faketime: Option<(PathBuf, PathBuf)>,
    /// Extra environment variables.
    pub environment: Vec<(String, String)>,
}

impl LaunchWrapper {
    fn command_prefix(&self) -> Vec<String> {
        let mut argv = self.netns_prefix.clone();
        // Ensure that the node is killed when the driver exits.
        argv.extend(["setpriv", "--pdeathsig", "KILL"].map(str::to_owned));
        if let Some(offset) = self.monotonic_offset_s {
            argv.extend(["unshare", "--time", "--monotonic"].map(str::to_owned));
            argv.extend([offset.to_string(), "--boottime".to_owned(), offset.to_string()]);
        }
        if let Some((library, file)) = &self.faketime {
            argv.push("env".into());
            argv.push(format!("LD_PRELOAD={}", library.display()));
            argv.push(format!("FAKETIME_TIMESTAMP_FILE={}", file.display()));
            argv.extend(["FAKETIME_CACHE_DURATION=1", "FAKETIME_DONT_FAKE_MONOTONIC=1"].map(str::to_owned));
        }
        argv
    }
}

/// A node's process, which can be killed and restarted.
#[derive(Debug)]
pub struct NodeProcess {
    pub spec: NodeSpec,
    /// Options for the next start.
    pub options: StartOptions,
    /// Wrapper for the next start.
    pub wrapper: LaunchWrapper,
    log_path: PathBuf,
    child: Option<Child>,
    /// Offset in the log file at which the current process's output begins.
    log_start_offset: u64,
}

impl NodeProcess {
    /// Creates the handle without starting the process.
    #[must_use]
    pub fn new(spec: NodeSpec, options: StartOptions, wrapper: LaunchWrapper) -> Self {
        let log_path = spec.run_dir.join(format!("node-{}.log", spec.id));
        Self { spec, options, wrapper, log_path, child: None, log_start_offset: 0 }
    }

    pub fn start(&mut self, target: &Target) -> Result<()> {
        ensure!(self.child.is_none(), "node {} runs already", self.spec.id);
        let mut output = OpenOptions::new().create(true).append(true).open(&self.log_path)?;
        writeln!(output, "{START_MARKER}")?;
        self.log_start_offset = output.metadata()?.len();
        let mut argv = self.wrapper.command_prefix();
        argv.extend(target.node_command(&self.spec, &self.options)?);
        let mut command = Command::new(&argv[0]);
        command.args(&argv[1..]).envs(self.wrapper.environment.iter().cloned());
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        self.child = Some(command.spawn().with_context(|| format!("cannot start {}", argv[0]))?);
        Ok(())
    }

    /// Returns the process id, or `None` if the node is not running.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns whether the process exists, even if it is paused.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
            self.remove_shared_memory(child.id());
        }
        Ok(())
    }

    /// Sends a signal to the process if it is running.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        self.child.as_ref().map_or(Ok(()), |child| send_signal(child, signal))
    }

    /// Returns whether the process has installed its SIGTERM handler. Right after startup, SIGTERM would kill it
    /// without a graceful shutdown.
    #[must_use]
    pub fn handles_sigterm(&self) -> bool {
        let Some(pid) = self.pid() else { return true };
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let caught = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
        // It is safe to send any signal to a zombie.
        status.contains("State:\tZ") || caught.is_none_or(|caught| caught >> (Signal::TERM.as_raw() - 1) & 1 == 1)
    }

    /// Returns the exit status if the process has exited.
    pub fn try_wait(&mut self) -> Result<Option<ExitStatus>> {
        let Some(child) = &mut self.child else { return Ok(None) };
        let (pid, status) = (child.id(), child.try_wait()?);
        if status.is_some() {
            self.child = None;
            self.remove_shared_memory(pid);
        }
        Ok(status)
    }

    /// Removes the shared memory files that libfaketime leaves behind when the process is killed.
    fn remove_shared_memory(&self, pid: u32) {
        if self.wrapper.faketime.is_some() {
            for name in ["faketime_shm", "sem.faketime_sem"] {
                // A process that exited normally has already removed the file.
                let _ = fs::remove_file(format!("/dev/shm/{name}_{pid}"));
            }
        }
    }

    /// Returns the end of the output of the current or most recent process.
    pub fn log_tail(&self) -> Result<String> {
        let mut file = File::open(&self.log_path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(self.log_start_offset.max(length.saturating_sub(LOG_TAIL_BYTES_MAX))))?;
        let mut bytes = Vec::new();
        file.take(LOG_TAIL_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Returns the output of all of this node's processes.
    #[must_use]
    pub fn log_text(&self) -> String {
        fs::read(&self.log_path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
    }

    /// Returns the path of an auxiliary directory for this node in the run directory.
    #[must_use]
    pub fn aux_dir(&self, suffix: &str) -> PathBuf {
        self.spec.run_dir.join(format!("node-{}-{suffix}", self.spec.id))
    }
}

#[must_use]
pub fn describe_exit(status: ExitStatus) -> String {
    match status.signal() {
        Some(signal) => format!("signal {signal}"),
        None => format!("exit code {}", status.code().unwrap_or(-1)),
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // There is no way to recover if the kill fails.
        let _ = self.kill();
    }
}

/// Recursively copies `from` to `to`, creating `to` if necessary.
pub fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let path = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &path)?;
        } else if let Err(error) = fs::copy(entry.path(), path)
            // A running node may rename or remove files concurrently.
            && error.kind() != std::io::ErrorKind::NotFound
        {
            return Err(error.into());
        }
    }
    Ok(())
}

/// Syncs the file system that contains `dir`, so that a later power cut does not undo changes made on behalf of an
/// operator.
pub fn sync_file_system(dir: &Path) -> Result<()> {
    Ok(rustix::fs::syncfs(File::open(dir)?)?)
}

/// Removes the contents of `dir` but not the directory itself, which may be a mount point.
pub fn clear_dir(dir: &Path) -> Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
    }
    Ok(())
}
