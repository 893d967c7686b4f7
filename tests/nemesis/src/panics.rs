//! Scans node and client logs for panics. Every panic is a bug, except for known panics in dependencies that the node
//! handled and logged.

use std::fs;
use std::path::Path;

use anyhow::Result;

/// Known panic locations in dependencies, each with the log messages that show that the node handled the panic.
///
/// sled panics if a power cut or another fault corrupted the checkpoint, or if its disk is gone. The node then rebuilds
/// the checkpoint or stops.
const HANDLED_PANICS: [(&str, &[&str]); 1] = [(
    "/sled-0.34",
    &["the checkpoint cannot be used", "failed to write the checkpoint", "sled panicked while", "failed earlier"],
)];
/// The line that is appended to a node's log before each of its processes starts.
pub(super) const START_MARKER: &str = "nemesis: starting a new process";
/// Maximum number of panics reported per log file.
const PANICS_PER_LOG_MAX: usize = 3;

/// Returns the unhandled panics in the log files in `dir`.
pub(super) fn find_unhandled_panics(dir: &Path) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            let text = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
            let panics = unhandled_panics(&text).take(PANICS_PER_LOG_MAX);
            found.extend(panics.map(|line| format!("{}: {line}", path.display())));
        }
    }
    Ok(found)
}

fn unhandled_panics(text: &str) -> impl Iterator<Item = &str> {
    let lines: Vec<&str> = text.lines().collect();
    let panics = text.lines().enumerate().filter(|(_, line)| line.contains("panicked at"));
    panics.filter(move |(index, line)| !is_handled(line, &lines[index + 1..])).map(|(_, line)| line)
}

/// Returns whether the panic is a known one that the node handled before the log ends or the next process starts. A
/// known panic with no further log messages also counts as handled, because a fault killed the process.
fn is_handled(panic: &str, after: &[&str]) -> bool {
    let Some((_, messages)) = HANDLED_PANICS.iter().find(|(location, _)| panic.contains(location)) else {
        return false;
    };
    let mut silent = true;
    for line in after {
        if messages.iter().any(|message| line.contains(message)) {
            return true;
        }
        if line.contains(START_MARKER) {
            return silent;
        }
        // Only log messages count, not the panic's own output.
        silent &= !(line.contains(" INFO ") || line.contains(" WARN ") || line.contains(" ERROR "));
    }
    silent
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLED_PANIC: &str =
        "thread 'a' panicked at /registry/sled-0.34.7/src/pagecache/logger.rs:467:41:\ncalled unwrap";

    #[test]
    fn panic_in_leasehold_code_is_reported() {
        let text =
            "thread 'a' panicked at crates/consensus/src/apply/applier.rs:1:1:\nx\n INFO the checkpoint cannot be used";
        assert_eq!(unhandled_panics(text).count(), 1);
    }

    #[test]
    fn sled_panic_followed_by_recovery_or_exit_is_not_reported() {
        let handled =
            format!("{SLED_PANIC}\n WARN recovery: the checkpoint cannot be used; rebuilding it\n INFO node started");
        assert_eq!(unhandled_panics(&handled).count() + unhandled_panics(SLED_PANIC).count(), 0);
        let killed = format!("{SLED_PANIC}\nstack backtrace:\n{START_MARKER}\n INFO serve: node started");
        assert_eq!(unhandled_panics(&killed).count(), 0);
    }

    #[test]
    fn sled_panic_ignored_by_node_is_reported() {
        let ignored = format!("{SLED_PANIC}\n INFO leadership: leader changed leader=3");
        let late = format!("{SLED_PANIC}\n INFO leadership: x\n{START_MARKER}\n WARN the checkpoint cannot be used");
        for text in [ignored, late] {
            assert_eq!(unhandled_panics(&text).collect::<Vec<_>>(), [SLED_PANIC.lines().next().unwrap()], "{text}");
        }
    }
}
