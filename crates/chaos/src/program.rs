//! Runs the user's programs: the copies and the check. Each runs under a reaper, which kills it with all its
//! descendants when this process exits, however that happens.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::sanitize;
use leasehold_command_io::signals;
use leasehold_local_cluster::{LocalSecret, NodeAddresses, client_variables, leasehold_variables};
use leasehold_os as os;
use leasehold_reaper::control::{ControlChannel, Report, moment_from_nanos};
use leasehold_reaper::{ReaperArgs, SignalMargins};
use rustix::process::{Pid, Signal};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::processes::ProcessTree;
use super::timeline::{Execution, Recorder};

const RESTART_DELAY: Duration = Duration::from_millis(100);
/// How long a copy has between SIGTERM and SIGKILL, as under Docker.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
const LINE_BYTES_MAX: usize = 1_000;
/// How long to leave output unread once it exceeds its limit, so that endless output does not take the CPU.
const OUTPUT_BACKOFF: Duration = Duration::from_millis(10);
/// How long output is read after a reaper that cannot adopt orphans has exited. A daemon keeps the pipe open.
const OUTPUT_DRAIN_MAX: Duration = Duration::from_millis(200);

/// Fails unless `program` is an executable file, or the name of one on `PATH`.
pub(super) fn ensure_executable(program: &OsStr) -> Result<(), Failure> {
    let is_executable =
        |path: &Path| path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0);
    let (path, is_path) = (Path::new(program), program.as_encoded_bytes().contains(&b'/'));
    let search_path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    let problem = match is_path {
        true if is_executable(path) => return Ok(()),
        false if std::env::split_paths(&search_path).any(|dir| is_executable(&dir.join(path))) => return Ok(()),
        true if path.exists() => "it is not an executable file: use chmod +x, or name its interpreter first",
        false if path.exists() => "it is not on PATH: put ./ before it, or name its interpreter first",
        _ if program.as_encoded_bytes().contains(&b' ') => {
            "no such program: for a shell command line, use sh -c 'LINE'"
        }
        _ => "no such program",
    };
    Err(Failure::usage(format!("cannot run {program:?}: {problem}")))
}

/// A command with the environment that points it at the local cluster.
pub(super) struct Program {
    command: Vec<OsString>,
    pub(super) variables: Vec<(&'static str, String)>,
}

impl Program {
    pub(super) fn new(
        command: Vec<OsString>,
        nodes: &[NodeAddresses],
        single: &NodeAddresses,
        secret: Option<&LocalSecret>,
    ) -> Self {
        let mut variables = client_variables(nodes, single, secret);
        let port = |address: &str| address.rsplit(':').next().unwrap_or_default().to_owned();
        variables.extend([
            ("DAPR_RUNTIME_HOST", "127.0.0.1".to_owned()),
            ("DAPR_GRPC_PORT", port(&single.client)),
            ("DAPR_HTTP_PORT", port(&single.http)),
            // Otherwise Python buffers its output, and the timeline has the wrong times.
            ("PYTHONUNBUFFERED", "1".to_owned()),
        ]);
        let exempt_hosts = ["no_proxy", "NO_PROXY"].into_iter().find_map(|name| std::env::var(name).ok());
        if exempt_hosts.as_deref() != Some("*") {
            let hosts = exempt_hosts.map_or("127.0.0.1".to_owned(), |hosts| format!("127.0.0.1,{hosts}"));
            variables.extend([("no_proxy", hosts.clone()), ("NO_PROXY", hosts)]);
        }
        Self { command, variables }
    }

    /// Runs the command until it and all its descendants have exited, and returns its exit code. `on_line` receives its
    /// output, and returns false if there is too much.
    pub(super) async fn run(
        &self,
        on_start: impl FnOnce(ProcessTree),
        on_line: impl FnMut(String) -> bool,
    ) -> io::Result<u8> {
        let ControlChannel { instructions: _instructions, mut reports, reaper_pipes } = ControlChannel::new(None)?;
        let (never, margins) =
            (moment_from_nanos(u64::MAX), SignalMargins { sigterm: Duration::ZERO, sigkill: Duration::ZERO });
        let mut command =
            ReaperArgs::command(&reaper_pipes, never, margins, None, &self.command, File::open("/dev/null")?)?;
        // These may name the user's real cluster, or credentials that the local one rejects.
        for name in leasehold_variables() {
            command.env_remove(name);
        }
        let (output, writer) = io::pipe()?;
        command.envs(self.variables.iter().cloned()).stdout(writer.try_clone()?).stderr(writer);
        let mut reaper = ReaperArgs::spawn(command)?;
        let reaper_pid = reaper.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        let supervise = async {
            let mut report = tokio::select! {
                biased;
                report = reports.next() => report,
                _ = reaper.wait() => None,
            };
            drop(reaper_pipes);
            if let (Some(Report::Started(group)), Some(reaper)) = (report, reaper_pid) {
                on_start(ProcessTree { reaper, group });
            }
            let code = loop {
                match report {
                    Some(Report::Exited(code)) => break code,
                    Some(Report::Killed(signal)) => break signals::exit_code(signal),
                    Some(_) => report = reports.next().await,
                    None => break signals::exit_code(Signal::KILL),
                }
            };
            reaper.wait().await.map(|_| code)
        };
        let output = pipe::Receiver::from_owned_fd(output.into())?;
        let (mut supervise, mut reading) = (pin!(supervise), pin!(read_lines(output, on_line)));
        tokio::select! {
            () = &mut reading => supervise.await,
            result = &mut supervise => {
                let limit = if os::can_adopt_orphans() { Duration::MAX } else { OUTPUT_DRAIN_MAX };
                let _is_still_open = tokio::time::timeout(limit, reading).await;
                result
            }
        }
    }
}

async fn read_lines(mut output: pipe::Receiver, mut on_line: impl FnMut(String) -> bool) {
    let text = |line: &[u8]| {
        let line = String::from_utf8_lossy(line).replace('\t', "    ");
        // `sanitize` would escape the indentation.
        let (indentation, rest) = line.split_at(line.len() - line.trim_start_matches(' ').len());
        indentation.to_owned() + &sanitize(rest.trim_end())
    };
    let (mut chunk, mut line) = (vec![0; 16 << 10], Vec::new());
    while let Ok(length @ 1..) = output.read(&mut chunk).await {
        let mut is_too_much = false;
        for part in chunk[..length].split_inclusive(|byte| *byte == b'\n') {
            let room = LINE_BYTES_MAX - line.len();
            line.extend(part.iter().take(room));
            is_too_much |= room == 0;
            if part.ends_with(b"\n") {
                is_too_much |= !on_line(text(&std::mem::take(&mut line)));
            }
        }
        if is_too_much {
            tokio::time::sleep(OUTPUT_BACKOFF).await;
        }
    }
    if !line.is_empty() {
        on_line(text(&line));
    }
}

/// One copy of the user's program.
pub(super) struct Copy {
    pub(super) number: usize,
    pub(super) program: Program,
    pub(super) processes: watch::Sender<Option<ProcessTree>>,
}

impl Copy {
    /// Starts the program again whenever it exits, until `stop` is canceled.
    pub(super) async fn keep_running(&self, recorder: &Recorder, stop: &CancellationToken) -> io::Result<()> {
        while !stop.is_cancelled() {
            let execution = Execution { started: recorder.now(), exit: None };
            recorder.update(|timeline, _| timeline.copies[self.number].executions.push(execution));
            let on_line = |line: String| {
                let mut is_recorded = false;
                recorder.timeline.send_if_modified(|timeline| {
                    timeline.count_fence_error(self.number, &line);
                    is_recorded = timeline.copies[self.number].push_line(recorder.now(), line);
                    false
                });
                is_recorded
            };
            let terminate_on_stop = async {
                stop.cancelled().await;
                let _has_started = self.processes.subscribe().wait_for(Option::is_some).await.is_ok();
                self.terminate().await;
                std::future::pending().await
            };
            let code = tokio::select! {
                code = self.program.run(|tree| _ = self.processes.send_replace(Some(tree)), on_line) => code?,
                never = terminate_on_stop => never,
            };
            self.processes.send_replace(None);
            recorder.update(|timeline, now| {
                let last = timeline.copies[self.number].executions.last_mut();
                last.into_iter().for_each(|execution| execution.exit = Some((now, code)));
            });
            stop.run_until_cancelled(tokio::time::sleep(RESTART_DELAY)).await;
        }
        Ok(())
    }

    pub(super) fn tree(&self) -> Option<ProcessTree> {
        *self.processes.borrow()
    }

    /// Sends SIGTERM to the main process, as Docker does, and SIGKILL to all after the grace period. Returns once the
    /// current processes have exited.
    pub(super) async fn terminate(&self) {
        let Some(tree) = self.tree() else { return };
        let mut processes = self.processes.subscribe();
        let mut has_exited = async || processes.wait_for(|current| *current != Some(tree)).await.is_ok();
        tree.terminate_main_process();
        if tokio::time::timeout(GRACE_PERIOD, has_exited()).await.is_err() {
            tree.freeze(None).kill();
            let _is_unkillable = tokio::time::timeout(GRACE_PERIOD, has_exited()).await;
        }
    }
}
