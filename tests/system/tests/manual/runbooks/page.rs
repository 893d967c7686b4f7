//! Parses the runbooks in the manual, and the commands in them.

use std::collections::VecDeque;

use anyhow::{Context, Result, bail, ensure};
use leasehold_markdown::{code_blocks, heading, inline_code, prose_lines};

pub(crate) const DEPLOYMENT_PAGE: &str = "docs/run.md";
pub(crate) const RUNBOOK_PAGE: &str = "docs/runbook.md";
pub(crate) const OPERATIONS_PAGE: &str = "docs/reference/operations.md";
pub(crate) const PERMISSIONS_PAGE: &str = "docs/reference/permissions.md";
pub(crate) const SECURITY_PAGE: &str = "docs/security.md";

/// Inline code counts as a command if it starts with one of these programs. Commands in fenced blocks are recognized
/// without being listed.
const KNOWN_PROGRAMS: [&str; 22] = [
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
/// Programs that count as a command even without arguments.
const PROGRAMS_WITHOUT_ARGS: [&str; 2] = ["date", "dmesg"];

/// Commands, or whole programs, that these tests do not run, each with the reason.
const SKIPPED_COMMANDS: [(&str, &str); 15] = [
    ("leasehold lock", "names a verb"),
    ("leasehold serve", "names a verb"),
    ("deploy/local/cluster.sh", "tests/system/tests/manual/walkthrough.rs runs it"),
    ("deploy/monitoring/prometheus.sh", "tests/scripts/deploy/monitoring runs it"),
    ("systemctl start", "names a verb"),
    ("kubectl", "needs Kubernetes; tests/scripts/deploy/kubernetes runs docs/kubernetes.md"),
    ("helm", "needs Kubernetes; tests/scripts/check/chart renders the chart"),
    ("docker load -i FILE", "needs Docker; deploy/package/check reads the image with skopeo"),
    ("docker run --rm --network host leasehold:VERSION dev", "needs Docker; the tests of `dev` run that command"),
    ("timedatectl", "changes the clock of the machine"),
    ("dmesg", "reports on the whole machine"),
    ("iostat", "reports on the whole machine"),
    ("nc", "reports on the whole machine"),
    ("pgrep", "reports on the whole machine"),
    ("ss", "reports on the whole machine"),
];

struct PageCommand {
    text: String,
    line: usize,
}

/// A section of a page, from one heading to the next.
pub(crate) struct Runbook {
    pub(crate) page: &'static str,
    pub(crate) heading: String,
    pub(crate) line: usize,
    /// The commands that have not been run yet.
    commands: VecDeque<PageCommand>,
}

impl Runbook {
    /// Removes and returns the next command, which must start with `prefix`.
    pub(crate) fn expect_command(&mut self, prefix: &str) -> Result<String> {
        let Self { page, heading, line, .. } = self;
        let next = self.commands.pop_front();
        let PageCommand { text, line } =
            next.with_context(|| format!("{page}:{line}: {heading:?} has no `{prefix} …` any more: update this test"))?;
        ensure!(text.starts_with(prefix), "{page}:{line}: expected `{prefix} …`, got `{text}`: update the test");
        Ok(text)
    }

    /// Removes and returns the next command, if any.
    pub(crate) fn next_command(&mut self) -> Option<String> {
        self.commands.pop_front().map(|command| command.text)
    }

    pub(crate) fn has_commands(&self) -> bool {
        !self.commands.is_empty()
    }

    /// Returns an error if any command has not been run.
    pub(crate) fn ensure_no_commands_left(&self) -> Result<()> {
        let Some(PageCommand { text, line }) = self.commands.front() else { return Ok(()) };
        let Self { page, heading, .. } = self;
        bail!("{page}:{line}: no test runs `{text}`: add it to the test for {heading:?}")
    }

    fn add_command(&mut self, line: usize, text: &str) {
        let runs = |program: &str| text.split("; ").any(|part| part.split(' ').next() == Some(program));
        let is_skipped = |(skipped, _): &(&str, &str)| *skipped == text || runs(skipped);
        if !SKIPPED_COMMANDS.iter().any(is_skipped) {
            self.commands.push_back(PageCommand { text: text.to_owned(), line });
        }
    }
}

/// Returns whether an inline code span is a command.
fn is_command(code: &str) -> bool {
    let program = code.split([' ', '/']).next().unwrap_or_default();
    PROGRAMS_WITHOUT_ARGS.contains(&code) || KNOWN_PROGRAMS.contains(&program) && code.contains(' ')
}

/// Splits `text` into one runbook per heading, in order.
pub(crate) fn parse_runbooks(page: &'static str, text: &str) -> Vec<Runbook> {
    let mut runbooks: Vec<Runbook> = Vec::new();
    let mut commands = Vec::new();
    for (number, line) in prose_lines(text) {
        if let Some(heading) = heading(line) {
            runbooks.push(Runbook { page, heading: heading.to_owned(), line: number, commands: VecDeque::new() });
        } else {
            let codes = inline_code(line).into_iter().filter(|code| is_command(code));
            commands.extend(codes.map(|code| PageCommand { text: code.to_owned(), line: number }));
        }
    }
    for block in code_blocks(text).into_iter().filter(|block| block.language == "sh") {
        let mut continued = String::new();
        let lines = block.line_range.skip(1).zip(block.text.lines());
        for (number, line) in lines.filter(|(_, line)| !line.starts_with('#')) {
            match line.strip_suffix('\\') {
                Some(part) => continued.push_str(part),
                None => commands.push(PageCommand { text: std::mem::take(&mut continued) + line, line: number }),
            }
        }
    }
    commands.sort_by_key(|command| command.line);
    for PageCommand { text, line } in commands {
        if let Some(runbook) = runbooks.iter_mut().rfind(|runbook| runbook.line < line) {
            runbook.add_command(line, &text);
        }
    }
    runbooks
}

#[test]
fn commands_are_extracted_from_blocks_and_inline_code() {
    let page = "# Page\n## One\nRun `leasehold get a`, not `a b`, as `date` and `leasehold` say.\n```sh\na \\\n  b\nc\n```\n\
                ```sh\n# On node 1\n```\n```yaml\nd\n```\n### Two\n| `curl x` | `leasehold lock` | `iostat -x 1` |\n";
    let commands = |heading: &str| {
        let mut found = parse_runbooks(DEPLOYMENT_PAGE, page)
            .into_iter()
            .find(|runbook| runbook.heading == heading)
            .expect("the runbook exists");
        std::iter::from_fn(|| found.next_command()).collect::<Vec<_>>()
    };
    assert_eq!(commands("One"), ["leasehold get a", "date", "a   b", "c"]);
    assert_eq!(commands("Two"), ["curl x"]);
}

#[test]
fn leftover_or_changed_command_is_reported() {
    let mut runbook = parse_runbooks(DEPLOYMENT_PAGE, "# A\n`leasehold get a`, `leasehold ls b`\n").remove(0);
    assert!(runbook.expect_command("leasehold get").is_ok());
    let leftover = runbook.ensure_no_commands_left().expect_err("one command is left").to_string();
    assert!(leftover.contains("run.md:2: no test runs `leasehold ls b`"), "{leftover}");
    let changed = runbook.expect_command("leasehold get").expect_err("the command differs").to_string();
    assert!(changed.contains("expected `leasehold get …`, got `leasehold ls b`"), "{changed}");
    assert!(runbook.expect_command("leasehold get").is_err(), "no commands are left");
}
