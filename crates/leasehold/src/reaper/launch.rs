//! `leasehold launch`: prepares its own process, then becomes the command.
//!
//! It asks the kernel to kill it when the reaper dies, in case all processes of Leasehold are killed at once. If the
//! command is to have the terminal, it makes its process group the foreground group first. The command may read from
//! the terminal, or look at it, as its first act.

use std::convert::Infallible;
use std::ffi::{CString, OsString};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::{env, io};

use leasehold_cli::exit::Exit;
use nix::unistd::execvpe;
use rustix::process::{Pid, Signal, getpgrp, getppid, set_parent_process_death_signal};
use rustix::termios::tcgetpgrp;

use super::foreground::{controlling_terminal, make_foreground};
use super::{ReaperArgs, current_exe, report_exec_failure};

/// Variables of systemd that name the process which they are for.
const SYSTEMD_PID_VARIABLES: [&str; 3] = ["LISTEN_PID", "WATCHDOG_PID", "SYSTEMD_EXEC_PID"];
/// Another name of the process in `LISTEN_PID`, which is not needed.
const LISTEN_PIDFDID_VARIABLE: &str = "LISTEN_PIDFDID";

/// Arguments of the hidden verb `launch`. Only the reaper uses it.
#[derive(Debug, clap::Args)]
pub(crate) struct LaunchArgs {
    /// Process id of the reaper
    #[arg(long)]
    parent: i32,
    /// Process id of `leasehold lock`
    #[arg(long)]
    instead_of: i32,
    /// Process group of `leasehold lock`, if the command takes over the terminal from it
    #[arg(long)]
    home: Option<i32>,
    /// Start the command with SIGPIPE ignored
    #[arg(long)]
    without_sigpipe: bool,
    /// The command
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

impl LaunchArgs {
    /// The command line of `launch`.
    pub(super) fn command(args: &ReaperArgs) -> Command {
        let mut launch = Command::new(current_exe());
        launch.arg0("leasehold").args(["launch", "--parent", &std::process::id().to_string()]);
        launch.args(["--instead-of", &args.parent.to_string()]);
        if let Some(wrapper_group) = args.home {
            launch.args(["--home", &wrapper_group.to_string()]);
        }
        if args.without_sigpipe {
            launch.arg("--without-sigpipe");
        }
        launch.arg("--").args(&args.command);
        launch
    }
}

/// Prepares this process and runs the command in it.
pub(crate) fn run(args: &LaunchArgs) -> ExitCode {
    let Some(program) = args.command.first() else { return Exit::Usage.into() };
    // This setting lasts beyond `exec`, except for a program that runs as another user. Some containers refuse it.
    let _best_effort = set_parent_process_death_signal(Some(Signal::KILL));
    if getppid() != Pid::from_raw(args.parent) {
        return Exit::Internal.into();
    }
    if let Some(wrapper_group) = args.home
        && let Some(terminal) = controlling_terminal()
        && tcgetpgrp(&terminal).ok() == Pid::from_raw(wrapper_group)
    {
        make_foreground(&terminal, getpgrp(), None);
    }
    let environment = env::vars_os().filter_map(|variable| rewrite_pid_variable(args.instead_of, variable));
    let Err(error) = exec_command(&args.command, environment, args.without_sigpipe);
    Exit::Code(report_exec_failure(program, &error)).into()
}

/// A variable for the command. What was for the process `main` is for this one, which is the command soon.
fn rewrite_pid_variable(wrapper_pid: i32, (name, value): (OsString, OsString)) -> Option<(OsString, OsString)> {
    if name == LISTEN_PIDFDID_VARIABLE {
        return None;
    }
    let names_wrapper = SYSTEMD_PID_VARIABLES.iter().any(|known| name == *known) && value == *wrapper_pid.to_string();
    Some((name, if names_wrapper { std::process::id().to_string().into() } else { value }))
}

fn exec_command(
    command: &[OsString],
    environment: impl Iterator<Item = (OsString, OsString)>,
    without_sigpipe: bool,
) -> io::Result<Infallible> {
    let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    if !without_sigpipe {
        // This takes SIGPIPE back, which the runtime of Rust has set this process to ignore.
        return Err(Command::new(program).args(arguments).env_clear().envs(environment).exec());
    }
    let text = |text: OsString| CString::new(text.into_vec()).map_err(io::Error::from);
    let command = command.iter().cloned().map(text).collect::<io::Result<Vec<_>>>()?;
    let variable = |(mut name, value): (OsString, OsString)| {
        name.push("=");
        name.push(value);
        text(name)
    };
    let environment = environment.map(variable).collect::<io::Result<Vec<_>>>()?;
    Ok(execvpe(&command[0], &command, &environment)?)
}
