//! Reports the processes that outlive the command.

use leasehold_cli_support::os::Process;
use leasehold_cli_support::output::{print_notice, sanitize};

const REPORTED_PROCESSES_MAX: usize = 5;

/// Shows why a service that a script started in the background is being stopped.
pub(crate) fn report_leftover_processes(processes: impl Iterator<Item = Process>) {
    if let Some(names) = format_names(processes) {
        print_notice(&format!(
            "leasehold: the command exited and left processes behind: {names}. Stopping them, because none may outlive \
             the command. To keep a process running, start it separately"
        ));
    }
}

/// Shows why `leasehold lock` has not exited after a stop.
pub(crate) fn report_stopping_processes(processes: impl Iterator<Item = Process>) {
    if let Some(names) = format_names(processes) {
        print_notice(&format!("leasehold: the command has stopped; keeping the lock until these exit: {names}"));
    }
}

fn format_names(mut processes: impl Iterator<Item = Process>) -> Option<String> {
    let display_name =
        |process: Process| format!("{} ({})", sanitize(process.name().trim_end()), process.pid.as_raw_nonzero());
    let mut names: Vec<String> = processes.by_ref().take(REPORTED_PROCESSES_MAX).map(display_name).collect();
    match processes.count() {
        0 => {}
        more => names.push(format!("{more} more")),
    }
    (!names.is_empty()).then(|| names.join(", "))
}
