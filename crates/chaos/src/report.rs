//! Presents a verdict as text and as JSON.

use std::path::Path;

use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::{print_compact_table, print_json, print_output, shell_quote, to_millis};
use serde_json::json;

use super::close_up;
use super::command_line::CommandLine;
use super::plan::FREEZE_HOLDER;
use super::timeline::{Hold, Target};
use super::verdict::{Outcome, Run, Verdict, count, seconds};
use super::warnings::DEADLOCK_REMEDY;

/// Enough for an error message and its stack trace.
const STARTUP_LINES_MAX: usize = 40;
const GROUP_ADVICE_MAX: usize = 10;
pub(super) const GROUP_COLUMNS: [&str; 5] = ["LOCKS", "GRANTS", "TAKEOVERS", "STALE HOLDERS THAT RAN", "NOTE"];

pub(super) struct Report<'a> {
    pub(super) run: &'a Run<'a>,
    pub(super) verdict: Verdict<'a>,
    pub(super) nodes: u64,
    pub(super) seed: u64,
    pub(super) command: CommandLine,
}

impl Report<'_> {
    pub(super) fn headline(&self) -> String {
        format!("{}: {}", format!("{:?}", self.verdict.outcome).to_uppercase(), self.verdict.reason)
    }

    pub(super) fn totals(&self) -> String {
        let timeline = self.run.timeline;
        let hits = timeline.faults.iter().filter(|fault| self.run.is_hit(fault)).count();
        let resumed = self.verdict.losses.iter().filter(|loss| loss.was_frozen).count();
        format!(
            "{} taken in {:.0} s; {hits} of {} hit a holder; {} resumed after losing the lock",
            count(timeline.locks_taken, "lock"),
            self.run.stopped.as_secs_f64(),
            count(timeline.faults.len() as u64, "fault"),
            count(resumed as u64, "frozen holder"),
        )
    }

    /// Returns the rows of the table with [`GROUP_COLUMNS`].
    pub(super) fn group_rows(&self) -> impl Iterator<Item = [String; 5]> {
        self.run.timeline.groups.iter().map(|(_, group)| {
            let note = match self.run.shortfall(group) {
                _ if group.is_excluded => "excluded",
                Some(_) if group.takeovers == 0 => "untested",
                Some(_) => "too few",
                None if group.is_leader() && group.takeovers > 0 => "held until a fault",
                None => "",
            };
            let [grants, takeovers, stale] =
                [group.grants, group.takeovers, group.stale_holders].map(|n| n.to_string());
            [group.label(), grants, takeovers, stale, note.to_owned()]
        })
    }

    /// Returns what to do next, in paragraphs. The check runs only once, so no single run shows why it failed.
    pub(super) fn advice(&self) -> Vec<String> {
        let (run, losses) = (self.run, &self.verdict.losses);
        let groups = run.timeline.groups.iter().filter_map(|(_, group)| {
            let (label, reason, pattern) = (group.label(), run.shortfall(group)?, shell_quote(&group.pattern));
            Some(format!("{label} needs more takeovers: {reason}. To leave it untested, add --exclude {pattern}"))
        });
        if self.verdict.outcome != Outcome::Failed {
            return groups.take(GROUP_ADVICE_MAX).collect();
        }
        let mut advice = Vec::new();
        if run.deadlock().is_some() {
            advice.push(format!("To prevent the deadlock, {DEADLOCK_REMEDY}."));
        }
        if run.check.as_ref().is_none_or(|check| check.exit_code == 0) {
            return advice;
        }
        let without_faults = self.command.with("--faults", "none");
        if !run.timeline.faults.is_empty() {
            advice.push(format!(
                "To find out whether the faults made the check fail, run without them, with fresh data:\n  {}\nIf that \
                 fails, too, the bug needs no fault, as with a commit after the release, or the check is wrong.",
                without_faults.text()
            ));
        } else if losses.is_empty() {
            advice.push(
                "The check failed without any fault. Look for a write outside the lock, or a commit after the release."
                    .to_owned(),
            );
        }
        if run.timeline.copies.len() > 2 {
            advice.push(format!(
                "If even one copy fails without faults, suspect the check, or data from an earlier run:\n  {}",
                without_faults.with("--copies", "1").text()
            ));
        }
        if run.timeline.cleared_orphans > 0 {
            let locks = count(run.timeline.cleared_orphans, "lock");
            advice.push(format!(
                "To save time, {locks} that a fault had left without a holder expired early, by a force-release."
            ));
        }
        if losses.is_empty() {
            let crash =
                "No copy ran after losing its lock. If only faults make it fail, look for a crash between two writes.";
            advice.extend((!run.timeline.faults.is_empty()).then(|| crash.to_owned()));
            return advice;
        }
        advice.push(
            "A holder that runs after losing its lock can write too late. To reject such writes, begin every transaction \
             under the lock, also one that only reads, with the fence in docs/protect-your-data.md:\n  \
             SELECT leasehold_fence(NAME, TOKEN)                PostgreSQL\n  \
             CALL leasehold_fence(NAME, TOKEN)                  MySQL, MariaDB\n  \
             INSERT INTO leasehold_fence VALUES (NAME, TOKEN)   SQLite"
                .to_owned(),
        );
        if losses.iter().all(|loss| loss.hold.is_forced) {
            advice.push(
                "Only force-releases caused the losses in this run. They come without notice, so watching for the loss \
                 cannot prevent a late write. A fence does."
                    .to_owned(),
            );
        } else if losses.iter().any(|loss| loss.hold.is_forced) && run.faults.has(FREEZE_HOLDER) {
            advice.push(format!(
                "Watching for the loss cannot prevent a late write after a force-release. To test only expiries:\n  {}",
                self.command.with("--faults", "freeze-holder,isolate-holder").text()
            ));
        }
        advice
    }

    pub(super) fn print_text(&self, path: Option<&Path>) {
        print_output(&format!("\n{}", self.totals()));
        if self.run.timeline.locks_taken > 0 {
            print_output("");
            print_compact_table(4, GROUP_COLUMNS, self.group_rows());
        }
        let mut lines = Vec::new();
        if let Some(check) = self.run.check.as_ref().filter(|check| !check.output.is_empty()) {
            lines.push("\nThe output of the check:".to_owned());
            lines.extend(check.output.iter().map(|line| format!("  {line}")));
        }
        if self.verdict.outcome == Outcome::Failed && self.run.check.as_ref().is_some_and(|check| check.exit_code != 0)
        {
            for close_up in close_up::select(self.run, &self.verdict.losses, 1) {
                lines.push("\nOne of the losses:".to_owned());
                lines
                    .extend(close_up.events.iter().map(|event| format!("{:>11}  {}", seconds(event.time), event.text)));
            }
        }
        lines.extend(self.advice().iter().map(|advice| format!("\n{advice}")));
        if self.run.timeline.locks_taken == 0 {
            let output = &self.run.timeline.copies[1].lines;
            lines.extend((!output.is_empty()).then(|| "\nThe last output of copy 1:".to_owned()));
            lines.extend(
                output[output.len().saturating_sub(STARTUP_LINES_MAX)..].iter().map(|(_, line)| format!("  {line}")),
            );
        }
        lines.push(String::new());
        lines.extend(self.verdict.warnings.iter().map(|warning| format!("Warning: {warning}")));
        lines.extend(path.map(|path| format!("Timeline: {}", path.display())));
        lines.extend([format!("Repeat, with fresh data: {}", self.command.text()), self.headline()]);
        print_output(&lines.join("\n"));
    }

    pub(super) fn print_json(&self, path: Option<&Path>) -> Result<(), Failure> {
        let faults = self.run.timeline.faults.iter().map(|fault| {
            let (copy, token, nodes) = match &fault.target {
                Target::Holder { copy, token } => (Some(copy), Some(token.to_string()), &[][..]),
                Target::Nodes(nodes) => (None, None, &nodes[..]),
            };
            json!({
                "fault": fault.kind.name(), "started_ms": to_millis(fault.started), "ended_ms": to_millis(self.run.end_of(fault)),
                "copy": copy, "token": token, "nodes": nodes, "hit_holder": self.run.is_hit(fault),
            })
        });
        let losses = self.verdict.losses.iter().map(|loss| {
            json!({
                "copy": loss.copy, "lock": loss.hold.lock, "token": loss.hold.token.to_string(),
                "fault": loss.fault.map(|fault| fault.kind.name()), "lost_ms": loss.hold.ended.map(to_millis),
                "ran_ms": to_millis(loss.ran_at), "next_copy": loss.successor.and_then(Hold::copy),
            })
        });
        let groups = self.run.timeline.groups.iter().map(|(_, group)| {
            json!({
                "namespace": group.namespace, "locks": group.pattern, "grants": group.grants, "takeovers": group.takeovers,
                "stale_holders": group.stale_holders, "excluded": group.is_excluded, "untested": self.run.shortfall(group),
            })
        });
        print_json(&json!({
            "result": self.verdict.outcome, "reason": self.verdict.reason, "seed": self.seed.to_string(),
            "duration_ms": to_millis(self.run.stopped), "locks_taken": self.run.timeline.locks_taken,
            "faults": faults.collect::<Vec<_>>(), "losses": losses.collect::<Vec<_>>(), "warnings": self.verdict.warnings,
            "check": self.run.check, "report": path.map(Path::to_string_lossy), "repeat": self.command.text(),
            "groups": groups.collect::<Vec<_>>(), "advice": self.advice(),
        }))
        .map(drop)
    }
}
