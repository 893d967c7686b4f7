//! `leasehold launch`: prepares its own process, then execs the command.
//!
//! It sets a parent-death signal and arms the [kill switch](crate::kill_switch), so that the command and its process
//! group die even if all Leasehold processes are killed at the same time. If the command should have the terminal, its
//! process group is moved to the foreground before the exec, because the command may access the terminal immediately.

use std::convert::Infallible;
use std::ffi::OsString;
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::{env, io};

use leasehold_command_io::exit::Exit;
use leasehold_command_io::output_queue;
use leasehold_os as os;
use rustix::process::{Pid, Signal, getpgrp, getppid};
use rustix::termios::tcgetpgrp;

use super::foreground::{controlling_terminal, make_foreground};
use super::kill_switch::KillSwitch;
use super::{ReaperArgs, report_exec_failure};

/// systemd variables that hold the pid of the process they are meant for.
const SYSTEMD_PID_VARIABLES: [&str; 3] = ["LISTEN_PID", "WATCHDOG_PID", "SYSTEMD_EXEC_PID"];
/// A systemd variable that identifies the same process as `LISTEN_PID`. It is optional, so it is removed rather than
/// rewritten.
const LISTEN_PIDFDID_VARIABLE: &str = "LISTEN_PIDFDID";
/// `startup.c` sets this for the fallbacks.
const IGNORED_SIGNALS_VARIABLE: &str = "LEASEHOLD_IGNORED_SIGNALS";

/// Arguments of the hidden verb `launch`. Only the reaper uses it.
#[derive(Debug, clap::Args)]
pub struct LaunchArgs {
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
    /// Builds the command that runs `leasehold launch`.
    pub(super) fn command(args: &ReaperArgs, kill_switch: &KillSwitch) -> io::Result<Command> {
        let mut launch = Command::new(os::current_exe()?);
        launch.arg0("leasehold").args(["launch", "--parent", &std::process::id().to_string()]);
        launch.stdin(kill_switch.offer(io::stdin().as_fd())?);
        launch.args(["--instead-of", &args.parent.to_string()]);
        if let Some(wrapper_group) = args.home {
            launch.args(["--home", &wrapper_group.to_string()]);
        }
        if args.without_sigpipe {
            launch.arg("--without-sigpipe");
        }
        launch.arg("--").args(&args.command);
        Ok(launch)
    }
}

/// Prepares this process and execs the command. Returns only on failure.
pub fn run(args: &LaunchArgs) -> ExitCode {
    let Some(program) = args.command.first() else { return Exit::Usage.into() };
    os::set_parent_death_signal(Signal::KILL);
    if getppid() != Pid::from_raw(args.parent) {
        return Exit::Internal.into();
    }
    if let Err(error) = KillSwitch::receive_and_arm() {
        output_queue::start_for_stderr();
        return Exit::Custom(report_exec_failure(program, &error)).into();
    }
    if let Some(wrapper_group) = args.home
        && let Some(terminal) = controlling_terminal()
        && tcgetpgrp(&terminal).ok() == Pid::from_raw(wrapper_group)
    {
        make_foreground(&terminal, getpgrp(), None);
    }
    let environment = env::vars_os().filter_map(|variable| rewrite_pid_variable(args.instead_of, variable));
    let Err(error) = exec_command(&args.command, environment, args.without_sigpipe);
    output_queue::start_for_stderr();
    Exit::Custom(report_exec_failure(program, &error)).into()
}

/// Adapts an environment variable for the command. A systemd variable that holds `wrapper_pid` is changed to the pid of
/// this process, which the command keeps after the exec. Returns `None` to drop the variable.
fn rewrite_pid_variable(wrapper_pid: i32, (name, value): (OsString, OsString)) -> Option<(OsString, OsString)> {
    if name == LISTEN_PIDFDID_VARIABLE || name == IGNORED_SIGNALS_VARIABLE {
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
        // `Command::exec` restores the default action for SIGPIPE, which the Rust runtime ignores.
        return Err(Command::new(program).args(arguments).env_clear().envs(environment).exec());
    }
    os::exec_ignoring_sigpipe(command, environment)
}
