//! The procedures of docs/run.md and docs/runbook.md, and the commands in them.

use std::collections::VecDeque;

use anyhow::{Context, Result, bail, ensure};

pub(crate) const RUN: &str = "docs/run.md";
pub(crate) const RUNBOOK: &str = "docs/runbook.md";
pub(crate) const SECURITY: &str = "docs/security.md";

/// What begins a command where it stands in a sentence. Commands in blocks need not be here.
const PROGRAMS: [&str; 22] = [
    "cp",
    "curl",
    "date",
    "deploy",
    "df",
    "dmesg",
    "docker",
    "du",
    "iostat",
    "journalctl",
    "kubectl",
    "leasehold",
    "ls",
    "mount",
    "mv",
    "nc",
    "pgrep",
    "rm",
    "ss",
    "systemctl",
    "timedatectl",
    "umount",
];
/// Those that are commands without an argument, too.
const ALONE: [&str; 2] = ["date", "dmesg"];

/// Commands that no runbook here runs, or all commands of a program, each with the reason.
const NOT_RUN: [(&str, &str); 15] = [
    ("leasehold lock", "names a verb"),
    ("leasehold serve", "names a verb"),
    ("deploy/local/cluster.sh", "tests/tests/manual/walkthrough.rs runs it"),
    ("deploy/monitoring/prometheus.sh", "tests/scripts/monitoring runs it"),
    ("systemctl start", "names a verb"),
    ("kubectl", "needs Kubernetes; tests/scripts/pods runs the nodes of the manifest"),
    ("helm", "needs Kubernetes; tests/scripts/chart checks the chart"),
    ("skopeo", "needs a registry"),
    ("useradd", "changes the users of the machine"),
    ("timedatectl", "changes the clock of the machine"),
    ("dmesg", "tells of the whole machine"),
    ("iostat", "tells of the whole machine"),
    ("nc", "tells of the whole machine"),
    ("pgrep", "tells of the whole machine"),
    ("ss", "tells of the whole machine"),
];

struct Command {
    text: String,
    line: usize,
}

/// What stands between two headings.
pub(crate) struct Runbook {
    pub(crate) page: &'static str,
    pub(crate) heading: String,
    pub(crate) line: usize,
    /// Those that were not run yet.
    commands: VecDeque<Command>,
}

impl Runbook {
    /// Takes the next command, which has to begin like this.
    pub(crate) fn next(&mut self, beginning: &str) -> Result<String> {
        let Self { page, heading, line, .. } = self;
        let next = self.commands.pop_front();
        let Command { text, line } = next
            .with_context(|| format!("{page}:{line}: {heading:?} has no `{beginning} …` any more: follow it anew"))?;
        ensure!(text.starts_with(beginning), "{page}:{line}: not `{beginning} …` but `{text}`: follow the page anew");
        Ok(text)
    }

    /// Takes the next command, whichever that is.
    pub(crate) fn next_of_all(&mut self) -> Option<String> {
        self.commands.pop_front().map(|command| command.text)
    }

    pub(crate) fn has_commands(&self) -> bool {
        !self.commands.is_empty()
    }

    /// Fails if a command was not run.
    pub(crate) fn has_ended(&self) -> Result<()> {
        let Some(Command { text, line }) = self.commands.front() else { return Ok(()) };
        let Self { page, heading, .. } = self;
        bail!("{page}:{line}: no test runs `{text}`: let the function that follows {heading:?} run it")
    }

    fn add(&mut self, line: usize, text: &str) {
        let is_not_run = |(what, _): &(&str, &str)| *what == text || text.split(' ').next() == Some(what);
        if !NOT_RUN.iter().any(is_not_run) {
            self.commands.push_back(Command { text: text.to_owned(), line });
        }
    }
}

/// Whether what stands between backticks is a command.
fn is_command(code: &str) -> bool {
    let program = code.split([' ', '/']).next().unwrap_or_default();
    ALONE.contains(&code) || PROGRAMS.contains(&program) && code.contains(' ')
}

/// All parts of a page with this text, in order.
pub(crate) fn runbooks(page: &'static str, text: &str) -> Vec<Runbook> {
    let mut runbooks: Vec<Runbook> = Vec::new();
    let mut fence = None;
    let mut begun = String::new();
    for (number, line) in (1..).zip(text.lines()) {
        if let Some(language) = line.strip_prefix("```") {
            fence = if fence.is_some() { None } else { Some(language) };
        } else if fence.is_none() && line.starts_with('#') {
            let heading = line.trim_start_matches('#').trim().to_owned();
            runbooks.push(Runbook { page, heading, line: number, commands: VecDeque::new() });
        } else if let Some(runbook) = runbooks.last_mut() {
            match fence {
                Some("sh") => match line.strip_suffix('\\') {
                    Some(part) => begun.push_str(part),
                    None => runbook.add(number, &(std::mem::take(&mut begun) + line)),
                },
                Some(_) => {}
                None => {
                    let codes = line.split('`').skip(1).step_by(2);
                    codes.filter(|code| is_command(code)).for_each(|code| runbook.add(number, code));
                }
            }
        }
    }
    runbooks
}

#[test]
fn commands_are_found_in_blocks_and_sentences() {
    let page = "# Page\n## One\nRun `leasehold get a`, not `a b`, as `date` and `leasehold` say.\n```sh\na \\\n  b\nc\n```\n\
                ```yaml\nd\n```\n### Two\n| `curl x` | `leasehold lock` | `iostat -x 1` |\n";
    let commands = |heading: &str| {
        let mut found =
            runbooks(RUN, page).into_iter().find(|runbook| runbook.heading == heading).expect("it is there");
        std::iter::from_fn(|| found.next_of_all()).collect::<Vec<_>>()
    };
    assert_eq!(commands("One"), ["leasehold get a", "date", "a   b", "c"]);
    assert_eq!(commands("Two"), ["curl x"]);
}

#[test]
fn a_command_that_is_left_or_has_changed_is_told() {
    let mut runbook = runbooks(RUN, "# A\n`leasehold get a`, `leasehold ls b`\n").remove(0);
    assert!(runbook.next("leasehold get").is_ok());
    let left = runbook.has_ended().expect_err("one is left").to_string();
    assert!(left.contains("run.md:2: no test runs `leasehold ls b`"), "{left}");
    let changed = runbook.next("leasehold get").expect_err("it is another one").to_string();
    assert!(changed.contains("not `leasehold get …` but `leasehold ls b`"), "{changed}");
    assert!(runbook.next("leasehold get").is_err(), "there are no more");
}
