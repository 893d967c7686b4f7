//! Reports the processes that outlive the command.

use std::io;

use leasehold_command_io::output::{print_notice, sanitize};
use leasehold_os::Process;
use rustix::process::{Pid, test_kill_process};

const REPORTED_PROCESSES_MAX: usize = 5;

/// Shows why a service that a script started in the background is being stopped.
pub(crate) fn report_leftover_processes(processes: io::Result<Vec<Process>>) {
    if let Some(names) = format_names(processes) {
        print_notice(&format!(
            "leasehold: the command exited and left processes behind: {names}. Stopping them, because none may outlive \
             the command. To keep a process running, start it separately"
        ));
    }
}

/// Shows why `leasehold lock` has not exited after a stop.
pub(crate) fn report_stopping_processes(processes: io::Result<Vec<Process>>) {
    if let Some(names) = format_names(processes) {
        print_notice(&format!("leasehold: the command has stopped; keeping the lock until these exit: {names}"));
    }
}

/// Shows why a stop has no effect.
pub(crate) fn report_denied_stop(command: Pid) {
    print_notice(&format!(
        "leasehold: no permission to stop the command ({}), which keeps the lock until it exits: end it as root",
        command.as_raw_nonzero()
    ));
}

/// Shows why `leasehold lock` has not exited after SIGKILL.
pub(crate) fn report_survivors(processes: io::Result<Vec<Process>>) {
    let is_denied = processes.iter().flatten().any(|process| test_kill_process(process.pid).is_err());
    let remedy = if is_denied { "There is no permission to kill them: end them as root" } else { "End them yourself" };
    if let Some(names) = format_names(processes) {
        print_notice(&format!(
            "leasehold: processes are still running after SIGKILL: {names}. No lock is released until they exit. {remedy}"
        ));
    }
}

/// Returns `None` only if there is known to be no process.
fn format_names(processes: io::Result<Vec<Process>>) -> Option<String> {
    let processes = match processes {
        Ok(processes) => processes,
        Err(error) => return Some(format!("processes that cannot be listed ({error})")),
    };
    let display_name = |process: &Process| format!("{} ({})", sanitize(&process.name()), process.pid.as_raw_nonzero());
    let mut names: Vec<String> = processes.iter().take(REPORTED_PROCESSES_MAX).map(display_name).collect();
    if processes.len() > names.len() {
        names.push(format!("{} more", processes.len() - names.len()));
    }
    (!names.is_empty()).then(|| names.join(", "))
}
