//! Lays out a snapshot for a terminal of a given size. Whatever does not fit is counted or named.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use anstyle::{AnsiColor, Style};
use leasehold_client::{TopEntry, TopResponse};
use leasehold_command_io::exit::Exit;
use leasehold_command_io::output::{format_age_ms, sanitize, to_millis};
use textwrap::WordSplitter;
use unicode_width::UnicodeWidthStr;

use super::LIMIT_MAX;
use super::latency::NODE_HEADER;
use super::report::{held_cell, load_header, load_row};
use super::screen::{Line, Size};
use super::snapshot::Snapshot;
use super::table::{Table, shorten};

const PLAIN: Style = Style::new();
const GOOD: Style = AnsiColor::Green.on_default();
const WARNING: Style = AnsiColor::Yellow.on_default();
const BAD: Style = AnsiColor::Red.on_default().bold();
/// The header of a table, and the line below it that counts the omitted rows.
const TABLE_OVERHEAD: usize = 2;
/// The locks get this many rows before any other table is shown.
const LOCK_ROWS_FIRST: usize = 5;

struct Section {
    /// What the rows are, in the plural.
    noun: &'static str,
    table: Table,
    /// Whether the node may have more rows than it has returned.
    is_partial: bool,
    /// How many rows the table gets before the next one is considered. `None` is all, regardless of `--limit`.
    rows_first: Option<usize>,
    /// The number of rows on the screen, or `None` if the table is omitted.
    shown: Option<usize>,
}

/// `outdated_by` is the snapshot's age, if its successor is overdue. `rows_max` applies to each list.
pub(super) fn lay_out(snapshot: &Snapshot, outdated_by: Option<Duration>, rows_max: usize, size: Size) -> Vec<Line> {
    let messages = messages(snapshot, outdated_by);
    let mut lines: Vec<_> = messages.iter().flat_map(|(text, style)| wrap(text, *style, size.width)).collect();
    let message_lines_max = if snapshot.top.is_ok() { size.height / 2 } else { size.height.saturating_sub(2) };
    if lines.len() > message_lines_max.max(2) {
        lines.truncate(message_lines_max.max(2) - 1);
        lines.push(Line { text: "… `top --once` shows the rest".to_owned(), style: PLAIN });
    }
    lines.push(Line::default());
    let mut footer = "q quits".to_owned();
    if let Ok(top) = &snapshot.top {
        let mut sections = sections(snapshot, top);
        assign_rows(&mut sections, size.height.saturating_sub(lines.len() + 1), rows_max);
        lines.extend(sections.iter().flat_map(|section| section_lines(section, size.width)));
        let omitted: Vec<_> = sections.iter().filter(|it| it.shown.is_none()).map(|it| it.noun).collect();
        footer +=
            &snapshot.namespace.as_ref().map(|namespace| format!("; namespace {namespace:?}")).unwrap_or_default();
        if !omitted.is_empty() {
            footer += &format!("; no room for {}", omitted.join(", "));
        }
        let window = format!("; counts for the last {}", format_age_ms(top.window_ms));
        if footer.width() + window.width() <= size.width {
            footer += &window;
        }
    }
    lines.resize(size.height.saturating_sub(1).max(1), Line::default());
    lines.push(Line { text: footer, style: PLAIN.dimmed() });
    lines.into_iter().take(size.height).map(|line| Line { text: shorten(&line.text, size.width), ..line }).collect()
}

/// Returns the texts above the tables, the most urgent first.
fn messages(snapshot: &Snapshot, outdated_by: Option<Duration>) -> Vec<(String, Style)> {
    let outdated =
        outdated_by.map(|age| (format!("outdated: last refreshed {} ago", format_age_ms(to_millis(age))), BAD));
    let health_style = match snapshot.health.as_ref().map(|health| health.exit) {
        Some(Exit::Ok) if outdated.is_some() => PLAIN,
        Some(Exit::Ok) => GOOD,
        Some(Exit::Unavailable) => BAD,
        _ => WARNING,
    };
    let mut messages = Vec::from_iter(outdated);
    messages.extend(snapshot.health_line().map(|line| (line, health_style)));
    messages.extend(snapshot.warning_line().map(|line| (line, WARNING)));
    match (&snapshot.top, &snapshot.latency) {
        (Err(error), _) => messages.push((sanitize(&format!("{error}; retrying")), BAD)),
        (Ok(_), Err(error)) => messages.push((sanitize(&format!("No times are available: {error}")), PLAIN)),
        (Ok(_), Ok(latency)) => {
            let style = if latency.has_cause() { WARNING } else { PLAIN };
            messages.extend(latency.conclusions(&snapshot.status).into_iter().map(|line| (line, style)));
        }
    }
    messages
}

/// Indents all lines but the first.
fn wrap(text: &str, style: Style, width: usize) -> Vec<Line> {
    let options = textwrap::Options::new(width).subsequent_indent("  ").word_splitter(WordSplitter::NoHyphenation);
    textwrap::wrap(text, options).into_iter().map(|text| Line { text: text.into_owned(), style }).collect()
}

/// Returns the tables, the most important first. Only that of the locks can be empty.
fn sections(snapshot: &Snapshot, top: &TopResponse) -> Vec<Section> {
    let is_full = |entries: &[TopEntry]| entries.len() >= LIMIT_MAX as usize;
    let section = |noun, table, is_partial, rows_first| Section { noun, table, is_partial, rows_first, shown: None };
    let lock_rows = ranked_locks(top).into_iter().map(|lock| {
        let [waiters, contended, calls] =
            [lock.waiters.into(), lock.contended, lock.calls].map(|count| count.to_string());
        let cells = [lock.name.clone(), lock.namespace.clone(), waiters, held_cell(lock), contended, calls];
        (cells, if blocks_others(lock) { WARNING } else { PLAIN })
    });
    let locks = Table::new(["LOCK", "NAMESPACE", "WAITERS", "HELD", "CONTENDED", "CALLS"], 2, lock_rows);
    let nodes = snapshot.latency.iter().flat_map(|latency| latency.node_rows()).map(|cells| (cells, PLAIN));
    let nodes = Table::new(NODE_HEADER, 0, nodes);
    let load = |title, entries: &[TopEntry], name: fn(&TopEntry) -> &str| {
        let style = |entry: &TopEntry| if entry.rate_limited > 0 { WARNING } else { PLAIN };
        Table::new(load_header(title), 1, entries.iter().map(|entry| (load_row(name(entry), entry), style(entry))))
    };
    let others = [
        section("nodes", nodes, false, None),
        section(
            "namespaces",
            load("NAMESPACE", &top.namespaces, |it| &it.namespace),
            is_full(&top.namespaces),
            Some(1),
        ),
        section("principals", load("PRINCIPAL", &top.principals, |it| &it.name), is_full(&top.principals), Some(1)),
    ];
    let locks =
        section("locks", locks, is_full(&top.contended_locks) || is_full(&top.busiest_locks), Some(LOCK_ROWS_FIRST));
    [locks].into_iter().chain(others.into_iter().filter(|section| section.table.row_count() > 0)).collect()
}

/// Clients that only try the lock are blocked as well, although they do not queue.
fn blocks_others(lock: &TopEntry) -> bool {
    lock.waiters > 0 || (lock.contended > 0 && lock.held_ms > 0)
}

/// Merges both lists. Of the locks that block others, the longest held comes first, because a stuck lock gets few calls.
fn ranked_locks(top: &TopResponse) -> Vec<&TopEntry> {
    let all = top.busiest_locks.iter().chain(&top.contended_locks);
    let unique: BTreeMap<_, _> = all.map(|lock| ((&lock.namespace, &lock.name), lock)).collect();
    let mut locks: Vec<_> = unique.into_values().collect();
    locks.sort_by_key(|lock| Reverse((blocks_others(lock).then_some(lock.held_ms), lock.contended, lock.calls)));
    locks
}

/// Gives each table its first rows in turn, and then shares out the remaining lines.
fn assign_rows(sections: &mut [Section], mut lines_left: usize, rows_max: usize) {
    let wanted = |section: &Section| match section.rows_first {
        None => section.table.row_count(),
        Some(_) => section.table.row_count().min(rows_max),
    };
    for section in sections.iter_mut() {
        if lines_left > TABLE_OVERHEAD {
            let rows = wanted(section).min(section.rows_first.unwrap_or(usize::MAX)).min(lines_left - TABLE_OVERHEAD);
            section.shown = Some(rows);
            lines_left -= TABLE_OVERHEAD + rows;
        }
    }
    let rounds = lines_left;
    for _ in 0..rounds {
        for section in sections.iter_mut() {
            if let Some(rows) = section.shown.filter(|rows| lines_left > 0 && *rows < wanted(section)) {
                section.shown = Some(rows + 1);
                lines_left -= 1;
            }
        }
    }
}

fn section_lines(section: &Section, width: usize) -> Vec<Line> {
    let Some(shown) = section.shown else { return Vec::new() };
    let text = match section.table.row_count() - shown {
        0 if shown == 0 => format!("no {} have waiters or recent calls", section.noun),
        0 => String::new(),
        more if section.is_partial => format!("… at least {more} more"),
        more => format!("… {more} more"),
    };
    let mut lines = section.table.lines(shown, width);
    lines.push(Line { text, style: PLAIN.dimmed() });
    lines
}

#[cfg(test)]
mod tests {
    use leasehold_client::{LatencyResponse, NodeLatency, StatusResponse};

    use super::super::latency::Diagnosis;
    use super::*;
    use crate::health::HealthReport;

    /// One lock is stuck, and `count` others are far busier.
    fn snapshot(count: u64, reason: &str) -> Snapshot {
        let busy = |number| TopEntry {
            namespace: "shop".to_owned(),
            name: format!("注文/\x1b[2J{}/{number}", "long".repeat(30)),
            calls: 90_000,
            contended: 5_000,
            waiters: 8,
            held_ms: 3,
            ..TopEntry::default()
        };
        let busy: Vec<_> = (0..count).map(busy).collect();
        let stuck = TopEntry { name: "payroll".to_owned(), waiters: 1, held_ms: 7_200_000, ..TopEntry::default() };
        let top = TopResponse {
            contended_locks: [busy.clone(), vec![stuck]].concat(),
            busiest_locks: busy.clone(),
            namespaces: busy.clone(),
            principals: busy,
            ..TopResponse::default()
        };
        let nodes = (1..=5).map(|node| NodeLatency { node, ..NodeLatency::default() }).collect();
        Snapshot {
            health: Some(HealthReport::unavailable(reason.to_owned())),
            status: StatusResponse::default(),
            namespace: None,
            latency: Ok(Diagnosis::new(LatencyResponse { nodes, missing_nodes: Vec::new() }, &top)),
            top: Ok(top),
        }
    }

    fn texts(snapshot: &Snapshot, rows_max: usize, width: usize, height: usize) -> Vec<String> {
        lay_out(snapshot, None, rows_max, Size { width, height }).into_iter().map(|line| line.text).collect()
    }

    #[test]
    fn frame_fits_any_size() {
        let snapshot = snapshot(12, &"no majority ".repeat(40));
        for (width, height) in [1, 2, 13, 30, 50, 80, 300].into_iter().flat_map(|w| [1, 2, 5, 24, 70].map(|h| (w, h))) {
            let lines = texts(&snapshot, usize::MAX, width, height);
            assert_eq!(lines.len(), height);
            assert!(lines.iter().all(|line| line.width() <= width && !line.contains('\x1b')), "{width}: {lines:#?}");
        }
    }

    #[test]
    fn stuck_lock_comes_first_and_the_others_are_shown_or_counted() {
        for (count, rows_max, width, shown, more) in
            [(12, usize::MAX, 80, 6, "… 7 more"), (12, 2, 50, 2, "… 11 more"), (100, 1, 80, 1, "… at least 100 more")]
        {
            let lines = texts(&snapshot(count, "no majority"), rows_max, width, 24);
            let table: Vec<_> = lines.iter().skip_while(|line| !line.starts_with("LOCK")).skip(1).collect();
            assert!(table[0].starts_with("payroll") && table[0].contains("2h"), "{lines:#?}");
            assert_eq!(table[shown], more, "{lines:#?}");
        }
    }

    #[test]
    fn footer_names_the_tables_that_do_not_fit() {
        let lines = texts(&snapshot(12, "no majority"), usize::MAX, 80, 12);
        assert!(lines[11].contains("no room for nodes, namespaces, principals"), "{lines:#?}");
    }

    #[test]
    fn outdated_snapshot_is_marked_above_its_health() {
        let lines =
            lay_out(&snapshot(1, "no majority"), Some(Duration::from_secs(9)), 1, Size { width: 80, height: 24 });
        assert_eq!([&lines[0].text, &lines[1].text], ["outdated: last refreshed 9s ago", "unavailable: no majority"]);
    }
}
