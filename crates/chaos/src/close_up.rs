//! Selects the losses that most likely did harm, and lists the events around each.

use std::cmp::Reverse;
use std::time::Duration;

use super::timeline::{Hold, Timeline};
use super::verdict::{Loss, Run};

/// Output belongs to a stale holder until its process gets another grant, but at most for this long beyond the usual hold.
const LATE_OUTPUT_MAX: Duration = Duration::from_secs(2);
/// The number of output lines in each part of the events around a loss.
const OUTPUT_LINES_MAX: usize = 3;
/// How long a line of output may take to be read.
const OUTPUT_DELAY: Duration = Duration::from_millis(2);

/// One line of the events around a loss.
pub(super) struct LossEvent {
    pub(super) time: Duration,
    pub(super) text: String,
    pub(super) is_output: bool,
}

pub(super) struct CloseUp<'a> {
    pub(super) loss: &'a Loss<'a>,
    pub(super) events: Vec<LossEvent>,
}

type Line = (Duration, String);

/// Returns up to `count` losses, the most telling first. The tool cannot see writes, so it prefers a takeover in which
/// both copies worked at the same time. Among those, it prefers a stale holder that printed what its successor printed,
/// too, then one that printed anything, and then the longest time in which both worked.
pub(super) fn select<'a>(run: &Run<'_>, losses: &'a [Loss<'a>], count: usize) -> Vec<CloseUp<'a>> {
    let mut ranked: Vec<_> = losses.iter().map(|loss| (loss, late_output(run.timeline, loss))).collect();
    ranked.sort_by_cached_key(|(loss, late)| {
        let likeness = late.first().map(|(likeness, _)| *likeness);
        let (is_takeover, overlap) = (loss.was_frozen && loss.successor.is_some(), overlap(run.timeline, loss));
        // The last key spreads equal losses over the run.
        (Reverse((is_takeover, overlap.is_some(), likeness, overlap)), loss.hold.token.reverse_bits())
    });
    let close_up = |(loss, late): (_, Vec<(_, _)>)| CloseUp {
        loss,
        events: events(run.timeline, loss, late.into_iter().map(|(_, line)| line)),
    };
    ranked.into_iter().take(count).map(close_up).collect()
}

/// Returns for how long the stale holder and its successor both worked, or `None` if the stale holder ran only before
/// or after its successor's hold. A holder that was frozen near the end of its usual hold had little work left.
fn overlap(timeline: &Timeline, loss: &Loss<'_>) -> Option<Duration> {
    let successor = loss.successor?;
    let successor_end = successor.ended.unwrap_or(Duration::MAX);
    let worked = loss.fault.map_or(loss.ran_at, |fault| fault.started).saturating_sub(loss.hold.started());
    let stale_end = loss.ran_at + timeline.groups.typical_hold_of(loss.hold.group).saturating_sub(worked);
    stale_end.min(successor_end).checked_sub(loss.ran_at.max(successor.started()))
}

/// How much a line of a stale holder resembles one of its successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    Different,
    SameExceptNumbers,
    Same,
}

/// Returns what the stale holder printed, the lines that are most like its successor's first.
fn late_output<'a>(timeline: &'a Timeline, loss: &Loss<'_>) -> Vec<(Likeness, &'a Line)> {
    let from = if loss.was_frozen { loss.ran_at.saturating_sub(OUTPUT_DELAY) } else { loss.ran_at };
    let usual = timeline.groups.typical_hold_of(loss.hold.group);
    let limit = from + usual + LATE_OUTPUT_MAX;
    let later =
        timeline.holds.range(loss.hold.token + 1..).map(|(_, later)| later).take_while(|later| later.granted < limit);
    let mut next = later
        .filter(|later| later.holder() == loss.hold.holder() && timeline.groups.are_same(later.group, loss.hold.group));
    let to = next.find(|later| later.started() > from).map_or(limit, Hold::started);
    let words = |line: &Line| line.1.replace(|character: char| character.is_ascii_digit(), "");
    let expected: Vec<_> = successor_output(timeline, loss).iter().map(|line| (&line.1, words(line))).collect();
    let likeness = |line: &Line| match words(line) {
        _ if expected.iter().any(|(text, _)| **text == line.1) => Likeness::Same,
        own if expected.iter().any(|(_, words)| *words == own) => Likeness::SameExceptNumbers,
        _ => Likeness::Different,
    };
    let mut lines: Vec<_> = output(timeline, loss.copy, from, to).iter().map(|line| (likeness(line), line)).collect();
    lines.sort_by_key(|(likeness, _)| Reverse(*likeness));
    lines
}

fn successor_output<'a>(timeline: &'a Timeline, loss: &Loss<'_>) -> &'a [Line] {
    let Some((next, copy)) = loss.successor.and_then(|next| Some((next, next.copy()?))) else { return &[] };
    let to = next.ended.map_or(loss.ran_at + LATE_OUTPUT_MAX, |ended| ended + OUTPUT_DELAY);
    output(timeline, copy, next.granted, to)
}

fn output(timeline: &Timeline, copy: usize, from: Duration, to: Duration) -> &[Line] {
    let lines = &timeline.copies[copy].lines;
    let lines = &lines[lines.partition_point(|(time, _)| *time < from)..];
    &lines[..lines.partition_point(|(time, _)| *time < to)]
}

fn events<'a>(timeline: &'a Timeline, loss: &Loss<'_>, late: impl Iterator<Item = &'a Line>) -> Vec<LossEvent> {
    let &Loss { hold, copy, fault, was_frozen, ran_at, successor } = loss;
    let lost_at = hold.ended.unwrap_or(ran_at);
    let mut events = vec![(hold.granted, format!("copy {copy} acquires {}", hold.label()))];
    events.extend(fault.map(|fault| (fault.started, fault.description.replace(&hold.label(), "the lock"))));
    let remark = if was_frozen { "" } else { "; its process runs, and must have stopped its work by now" };
    events.extend((!hold.is_forced).then(|| (lost_at, format!("the lease of copy {copy} ends{remark}"))));
    let next_copy = successor.and_then(Hold::copy).unwrap_or_default();
    let process = if next_copy == copy { "another process of " } else { "" };
    events.extend(successor.map(|next| (next.granted, format!("{process}copy {next_copy} acquires {}", next.label()))));
    events.extend(was_frozen.then(|| (ran_at, format!("copy {copy} resumes without the lock"))));
    let mut events: Vec<_> =
        events.into_iter().map(|(time, text)| LossEvent { time, text, is_output: false }).collect();
    let own =
        output(timeline, copy, hold.granted, lost_at).iter().take(OUTPUT_LINES_MAX).chain(late.take(OUTPUT_LINES_MAX));
    let next = successor_output(timeline, loss).iter().take(OUTPUT_LINES_MAX).map(|line| (next_copy, line));
    let mut lines: Vec<_> = own.map(|line| (copy, line)).chain(next).collect();
    // The processes of one copy share their output.
    lines.sort_unstable();
    lines.dedup();
    events.extend(lines.into_iter().map(|(copy, (time, line))| LossEvent {
        time: *time,
        text: format!("copy {copy} prints: {line}"),
        is_output: true,
    }));
    events.sort_by_key(|event| event.time);
    events
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::{FREEZE_HOLDER, FaultSet};
    use crate::timeline::{Fault, Target};

    #[test]
    fn loss_with_a_late_write_comes_first_and_shows_it_among_other_output() {
        let (mut timeline, at) = (Timeline::with_running_copies(2), Duration::from_millis);
        let outputs: [&[&str]; 3] = [&[], &["lock lost"], &["retry", "retry", "retry", "wrote 7"]];
        for (round, lines) in (0..).zip(outputs) {
            let (start, token) = (round * 10_000, round * 2 + 1);
            timeline.grant(start, 1, "a", token);
            timeline.log(start + 100, "lost", json!({ "token": token }));
            timeline.grant(start + 100, 2, "a", token + 1);
            timeline.copies[2].push_line(at(start + 150), "wrote 10".to_owned());
            timeline.log(start + 200, "released", json!({ "token": token + 1 }));
            lines.iter().for_each(|line| _ = timeline.copies[1].push_line(at(start + 1_500), (*line).to_owned()));
        }
        let run = Run { timeline: &timeline, faults: &FaultSet(Vec::new()), stopped: at(30_000), check: None };
        let losses = run.judge().losses;
        let close_ups = select(&run, &losses, 2);
        assert_eq!(close_ups.iter().map(|close_up| close_up.loss.hold.token).collect::<Vec<_>>(), [5, 3]);
        assert!(close_ups[0].events.iter().any(|event| event.text == "copy 1 prints: wrote 7"));
    }

    /// Every job takes 100 ms, and prints the same line.
    #[test]
    fn takeover_in_which_both_copies_worked_comes_first() {
        let (mut timeline, at) = (Timeline::with_running_copies(2), Duration::from_millis);
        // When the holder is frozen and when it resumes. Its successor works from 200 to 300 ms.
        let freezes = [(10, 350), (95, 220), (10, 220), (10, 290)];
        for round in 0..4 {
            let (start, token) = (round * 10_000, round * 2 + 1);
            timeline.grant(start, 1, "a", token);
            timeline.log(start + 200, "lost", json!({ "token": token }));
            timeline.grant(start + 200, 2, "a", token + 1);
            timeline.copies[2].push_line(at(start + 299), "done".to_owned());
            timeline.log(start + 300, "released", json!({ "token": token + 1 }));
            timeline.copies[1].push_line(at(start + 450), "done".to_owned());
            let (frozen, resumed) = freezes[round as usize];
            timeline.holds.get_mut(&token).unwrap().fault = Some(timeline.faults.len());
            timeline.faults.push(Fault {
                kind: FREEZE_HOLDER,
                target: Target::Holder { copy: 1, token },
                description: String::new(),
                started: at(start + frozen),
                ended: Some(at(start + resumed)),
                is_hit: true,
            });
        }
        let run = Run { timeline: &timeline, faults: &FaultSet(Vec::new()), stopped: at(40_000), check: None };
        let losses = run.judge().losses;
        let tokens: Vec<_> = select(&run, &losses, 4).iter().map(|close_up| close_up.loss.hold.token).collect();
        assert_eq!(tokens, [5, 7, 3, 1]);
    }
}
