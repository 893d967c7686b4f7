//! One node of a run: a process on a host of its own, with whatever is wrapped around it.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use super::target::{NodeSpec, StartOptions, Target};

/// What of a node's log is looked at for its last words.
const LOG_TAIL_BYTES_MAX: u64 = 16 << 10;

/// What is wrapped around the process of a node.
#[derive(Debug, Clone, Default)]
pub struct LaunchWrapper {
    /// Runs it on its host.
    pub netns_prefix: Vec<String>,
    /// Seconds between its monotonic clock and ours, where they can be apart.
    pub monotonic_offset_s: Option<i64>,
    /// Library that fakes its wall clock, and the file that says by how much.
    pub faketime: Option<(PathBuf, PathBuf)>,
    /// More words of its environment.
    pub environment: Vec<(String, String)>,
}

impl LaunchWrapper {
    /// The words before its command.
    fn command_prefix(&self) -> Vec<String> {
        let mut argv = self.netns_prefix.clone();
        // Whatever becomes of the driver, its nodes end with it.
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

/// One node.
#[derive(Debug)]
pub struct NodeProcess {
    /// Where it lives.
    pub spec: NodeSpec,
    /// How it is started the next time.
    pub options: StartOptions,
    /// What is wrapped around it then.
    pub wrapper: LaunchWrapper,
    log: PathBuf,
    child: Option<Child>,
    stopped: bool,
    /// Where the words of the present process begin in its log.
    log_start_offset: u64,
}

impl NodeProcess {
    /// One that does not run yet.
    #[must_use]
    pub fn new(spec: NodeSpec, options: StartOptions, wrapper: LaunchWrapper) -> Self {
        let log = spec.run_dir.join(format!("node-{}.log", spec.id));
        Self { spec: spec, options, wrapper, log, child: None, stopped: false, log_start_offset: 0 }
    }

    /// Starts the process.
    pub fn start(&mut self, target: &dyn Target) -> Result<()> {
        ensure!(self.child.is_none(), "node {} runs already", self.spec.id);
        let output = OpenOptions::new().create(true).append(true).open(&self.log)?;
        self.log_start_offset = output.metadata()?.len();
        let mut argv = self.wrapper.command_prefix();
        argv.extend(target.node_command(&self.spec, &self.options)?);
        let mut command = Command::new(&argv[0]);
        command.args(&argv[1..]).envs(self.wrapper.environment.iter().cloned());
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        self.child = Some(command.spawn().with_context(|| format!("{} does not start", argv[0]))?);
        self.stopped = false;
        Ok(())
    }

    /// Its process id while it runs.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Whether it runs, stopped or not.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// kill -9, and waits for the process to be gone.
    pub fn kill(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
            self.remove_shared_memory(child.id());
        }
        self.stopped = false;
        Ok(())
    }

    /// A signal, if it runs.
    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        if let Some(child) = &self.child {
            let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw).context("a child has a pid")?;
            kill_process(pid, signal)?;
            self.stopped = match signal {
                Signal::STOP => true,
                Signal::CONT => false,
                _ => self.stopped,
            };
        }
        Ok(())
    }

    /// Whether SIGTERM would end it in an orderly way: one that was started this moment is simply gone.
    #[must_use]
    pub fn handles_sigterm(&self) -> bool {
        let Some(pid) = self.pid() else { return true };
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let caught = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigCgt:")?.trim(), 16).ok());
        // One that has ended takes any signal.
        status.contains("State:\tZ") || caught.is_none_or(|caught| caught >> (Signal::TERM.as_raw() - 1) & 1 == 1)
    }

    /// Whether it is stopped by SIGSTOP.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// How the process ended, if it did.
    pub fn try_wait(&mut self) -> Result<Option<ExitStatus>> {
        let Some(child) = &mut self.child else { return Ok(None) };
        let (pid, status) = (child.id(), child.try_wait()?);
        if status.is_some() {
            self.child = None;
            self.remove_shared_memory(pid);
        }
        Ok(status)
    }

    /// What the library that fakes its wall clock leaves behind when the process is killed.
    fn remove_shared_memory(&self, pid: u32) {
        if self.wrapper.faketime.is_some() {
            for name in ["faketime_shm", "sem.faketime_sem"] {
                // One that ended by itself has removed it.
                let _ = fs::remove_file(format!("/dev/shm/{name}_{pid}"));
            }
        }
    }

    /// What the present process, or the last one, has said: the end of it.
    pub fn log_tail(&self) -> Result<String> {
        let mut file = File::open(&self.log)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(self.log_start_offset.max(length.saturating_sub(LOG_TAIL_BYTES_MAX))))?;
        let mut bytes = Vec::new();
        file.take(LOG_TAIL_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// All that its processes have said.
    #[must_use]
    pub fn log_text(&self) -> String {
        fs::read(&self.log).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
    }

    /// A folder beside its data.
    #[must_use]
    pub fn sibling_dir(&self, suffix: &str) -> PathBuf {
        self.spec.run_dir.join(format!("node-{}-{suffix}", self.spec.id))
    }
}

/// In words: how a process ended.
#[must_use]
pub fn describe_exit(status: ExitStatus) -> String {
    match status.signal() {
        Some(signal) => format!("signal {signal}"),
        None => format!("exit code {}", status.code().unwrap_or(-1)),
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // Nothing can be done about a process that cannot be killed.
        let _ = self.kill();
    }
}

/// Copies the content of a folder into another one, which is made.
pub fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let path = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &path)?;
        } else if let Err(error) = fs::copy(entry.path(), path)
            // A running node renames and removes files meanwhile.
            && error.kind() != std::io::ErrorKind::NotFound
        {
            return Err(error.into());
        }
    }
    Ok(())
}

/// What lies on the disk of a folder is there for good: an operator's hands are not what a power cut tests.
pub fn sync_file_system(dir: &Path) -> Result<()> {
    Ok(rustix::fs::syncfs(File::open(dir)?)?)
}

/// Empties a folder, which may be a mount point.
pub fn clear_dir(dir: &Path) -> Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
    }
    Ok(())
}
