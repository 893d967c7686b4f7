//! Presents a verdict as text and as JSON.

use std::path::Path;
use std::time::Duration;

use leasehold_cli::exit::Failure;
use leasehold_cli::output::{print_json, print_output};
use serde_json::json;

use super::timeline::{Hold, Target};
use super::verdict::{Loss, Outcome, Run, Verdict, count, seconds};

/// How long after a loss a copy's output still belongs to it.
const OUTPUT_WINDOW: Duration = Duration::from_millis(300);
/// The number of output lines in each part of the events around a loss.
const OUTPUT_LINES_MAX: usize = 3;

pub(super) struct Report<'a> {
    pub(super) run: &'a Run<'a>,
    pub(super) verdict: Verdict<'a>,
    pub(super) seed: u64,
    /// The command that repeats the run.
    pub(super) repeat: String,
}

/// One line of the events around a loss.
pub(super) struct LossEvent {
    pub(super) time: Duration,
    pub(super) text: String,
    pub(super) is_output: bool,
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

    /// Returns what the losses, or their absence, mean for the outcome.
    pub(super) fn advice(&self) -> Option<&'static str> {
        match (self.verdict.outcome, self.verdict.losses.is_empty()) {
            (Outcome::Failed, false) => Some(
                "If the data is wrong, a late write is the likely cause. A pause can come just before a write, so checking \
                 the lock is not enough. Record the fencing token in \
                 the storage before you read, and write only if it is still the highest (see docs/chaos.md).",
            ),
            (Outcome::Failed, true) => Some(
                "No copy ran after losing its lock. Look for a crash between two writes, a write outside the lock, or \
                 data from an earlier run.",
            ),
            (_, false) => Some("A loss is harmless if the storage rejects writes with an outdated fencing token."),
            (_, true) => None,
        }
    }

    /// Returns the events around a loss in order, with some of the output.
    pub(super) fn events(&self, loss: &Loss<'_>) -> Vec<LossEvent> {
        let Loss { hold, copy, fault, was_frozen, ran_at, successor } = loss;
        let lost_at = hold.ended.unwrap_or(*ran_at);
        let mut events = vec![(hold.granted, format!("copy {copy} acquires {}", hold.label()))];
        events.extend(fault.map(|fault| (fault.started, fault.description.replace(&hold.label(), "the lock"))));
        let remark = if *was_frozen { "" } else { "; its process runs, and must have stopped its work by now" };
        events.push((lost_at, format!("the lease of copy {copy} ends{remark}")));
        let successor = successor.and_then(|next| Some((next.copy()?, next)));
        events.extend(successor.map(|(other, next)| (next.granted, format!("copy {other} acquires {}", next.label()))));
        events.extend(was_frozen.then(|| (*ran_at, format!("copy {copy} resumes without the lock"))));
        let mut events: Vec<_> =
            events.into_iter().map(|(time, text)| LossEvent { time, text, is_output: false }).collect();
        let end = fault.map_or(*ran_at, |fault| self.run.end_of(fault).max(*ran_at)) + OUTPUT_WINDOW;
        let mut parts = vec![(*copy, hold.granted, lost_at), (*copy, lost_at, end)];
        parts.extend(successor.map(|(other, next)| (other, next.granted, next.ended.unwrap_or(end).min(end))));
        for (copy, from, to) in parts {
            let lines = self.run.timeline.copies[copy].lines.iter().filter(|(time, _)| (from..to).contains(time));
            events.extend(lines.take(OUTPUT_LINES_MAX).map(|(time, line)| LossEvent {
                time: *time,
                text: format!("copy {copy} prints: {line}"),
                is_output: true,
            }));
        }
        events.sort_by_key(|event| event.time);
        events
    }

    /// Returns the loss that most likely did harm: a freeze in the middle of a hold, followed by another copy's hold.
    fn example(&self) -> Option<&Loss<'_>> {
        let losses = &self.verdict.losses;
        let mut frozen: Vec<_> = losses.iter().filter(|loss| loss.was_frozen && loss.successor.is_some()).collect();
        frozen.sort_by_key(|loss| loss.fault.map(|fault| fault.started.saturating_sub(loss.hold.granted)));
        frozen.get(frozen.len().saturating_sub(1) / 2).copied().or(losses.first())
    }

    pub(super) fn print_text(&self, path: Option<&Path>) {
        let mut lines = vec![String::new(), self.totals()];
        if let Some(check) = self.run.check.as_ref().filter(|check| !check.output.is_empty()) {
            lines.push("\nThe output of the check:".to_owned());
            lines.extend(check.output.iter().map(|line| format!("  {line}")));
        }
        if self.verdict.outcome == Outcome::Failed {
            if let Some(loss) = self.example() {
                lines.push("\nOne of the losses:".to_owned());
                lines.extend(
                    self.events(loss).iter().map(|event| format!("{:>11}  {}", seconds(event.time), event.text)),
                );
            }
            lines.extend(self.advice().map(|advice| format!("\n{advice}")));
        }
        if self.run.timeline.locks_taken == 0 {
            let output = &self.run.timeline.copies[1].lines;
            lines.extend((!output.is_empty()).then(|| "\nThe last output of copy 1:".to_owned()));
            lines.extend(output[output.len().saturating_sub(10)..].iter().map(|(_, line)| format!("  {line}")));
        }
        lines.push(String::new());
        lines.extend(self.verdict.warnings.iter().map(|warning| format!("Warning: {warning}")));
        lines.extend(path.map(|path| format!("Timeline: {}", path.display())));
        lines.extend([format!("Repeat, with fresh data: {}", self.repeat), self.headline()]);
        print_output(&lines.join("\n"));
    }

    pub(super) fn print_json(&self, path: Option<&Path>) -> Result<(), Failure> {
        let millis = |time: Duration| time.as_millis() as u64;
        let faults = self.run.timeline.faults.iter().map(|fault| {
            let (copy, token, nodes) = match &fault.target {
                Target::Holder { copy, token } => (Some(copy), Some(token.to_string()), &[][..]),
                Target::Nodes(nodes) => (None, None, &nodes[..]),
            };
            json!({
                "fault": fault.kind.name(), "started_ms": millis(fault.started), "ended_ms": millis(self.run.end_of(fault)),
                "copy": copy, "token": token, "nodes": nodes, "hit_holder": self.run.is_hit(fault),
            })
        });
        let losses = self.verdict.losses.iter().map(|loss| {
            json!({
                "copy": loss.copy, "lock": loss.hold.lock, "token": loss.hold.token.to_string(),
                "fault": loss.fault.map(|fault| fault.kind.name()), "lost_ms": loss.hold.ended.map(millis),
                "ran_ms": millis(loss.ran_at), "next_copy": loss.successor.and_then(Hold::copy),
            })
        });
        print_json(&json!({
            "result": self.verdict.outcome, "reason": self.verdict.reason, "seed": self.seed.to_string(),
            "duration_ms": millis(self.run.stopped), "locks_taken": self.run.timeline.locks_taken,
            "faults": faults.collect::<Vec<_>>(), "losses": losses.collect::<Vec<_>>(), "warnings": self.verdict.warnings,
            "check": self.run.check, "report": path.map(Path::to_string_lossy), "repeat": self.repeat,
        }))
        .map(drop)
    }
}
