//! `leasehold history`: shows the recent holders of a lock, and the requests that did not acquire it.

use jiff::Timestamp;
use leasehold_client::{HistoryEntry, HistoryResponse, LossReason, Mode};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, Format, format_duration_ms, print_notice};
use leasehold_json::HistoryJson;

use super::lock_format::{grant_end_text, mode_text};
use super::not_found::lock_hint;
use super::{diagnose, print_result};

/// The upper bound for `--limit`: the maximum number of entries that a node returns.
const LIMIT_MAX: i64 = 1_000;

#[derive(Debug, clap::Args)]
pub struct HistoryArgs {
    /// Lock name
    name: String,
    /// Show only the newest N entries
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=LIMIT_MAX))]
    limit: u32,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: HistoryArgs) -> Result<Exit, Failure> {
    let options = args.client.options();
    let history = diagnose(&options, leasehold_client::history(&options, &args.name, args.limit).await).await?;
    if history.entries.is_empty() && args.output.output == Format::Table {
        let (name, namespace) = (&args.name, &options.namespace);
        let hint = match connectivity::connect(&args.client).await {
            Ok(client) => lock_hint(&client, name).await,
            Err(_) => String::new(),
        };
        // The search finds only locks that are in use now.
        let hint = if hint.is_empty() { " (see --namespace)" } else { &hint };
        print_notice(&format!("leasehold: no history for {name:?} in namespace {namespace:?}{hint}"));
    }
    print_result(args.output.output, &HistoryJson::from(&history), || print_table(&history))?;
    Ok(Exit::Ok)
}

fn print_table(history: &HistoryResponse) {
    let header = ["OWNER", "MODE", "TOKEN", "WAITED", "ACQUIRED", "ENDED", "HELD", "OUTCOME", "OWNER'S PRINCIPAL"];
    output::print_compact_table(header.len() - 1, header, history.entries.iter().map(history_row));
    if history.truncated {
        print_notice(&format!("leasehold: showing only the newest {} entries (see --limit)", history.entries.len()));
    }
    let age = format_duration_ms(history.now_unix_ms.saturating_sub(history.since_unix_ms) / 1_000 * 1_000);
    let since = format_timestamp(history.since_unix_ms);
    if history.tracked {
        let last = history.last_failed_try_unix_ms.map(|at| format!(", most recently at {}", format_timestamp(at)));
        let (count, last) = (history.failed_tries, last.unwrap_or_default());
        print_notice(&format!("leasehold: failed try-locks since the nodes started: {count}{last}"));
        print_notice(&format!("leasehold: this tracked lock's history starts at {since} ({age} ago)"));
    } else {
        print_notice(&format!("leasehold: this node's history starts at {since} ({age} ago)"));
        print_notice("leasehold: events that the node replayed after a restart or an outage can be dated too late");
        print_notice(
            "leasehold: to keep the history across restarts and count failed try-locks, use `leasehold track`",
        );
    }
}

fn history_row(entry: &HistoryEntry) -> [String; 9] {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    [
        entry.owner.clone(),
        or_dash((entry.mode() != Mode::Unspecified).then(|| mode_text(entry.mode(), entry.permits, entry.limit))),
        or_dash((entry.token != 0).then(|| entry.token.to_string())),
        or_dash(entry.waited_ms.map(format_duration_ms)),
        or_dash(entry.acquired_unix_ms.map(format_timestamp)),
        or_dash(entry.ended_unix_ms.map(format_timestamp)),
        or_dash(entry.held_ms.map(format_duration_ms)),
        outcome_text(entry),
        entry.principal.clone(),
    ]
}

pub(super) fn outcome_text(entry: &HistoryEntry) -> String {
    let outcome = match entry.reason() {
        _ if entry.ended_unix_ms.is_none() => "still held",
        LossReason::Expired if entry.token == 0 => "timed out",
        // An HTTP client cancels its wait by releasing its hold (its pending lock request), which is recorded as a
        // release.
        LossReason::Released if entry.token == 0 => "cancelled",
        LossReason::Released => match entry.exit_status {
            Some(0) => "succeeded",
            Some(status) => &format!("failed with exit status {status}"),
            None => "released, outcome unknown",
        },
        reason => grant_end_text(reason),
    };
    match entry.note.as_str() {
        _ if entry.token == 0 => format!("not acquired: {outcome}"),
        "" if entry.reserved_ms > 0 => format!("{outcome}, reserved for {}", format_duration_ms(entry.reserved_ms)),
        "" => outcome.to_owned(),
        note => format!("{outcome}: {note}"),
    }
}

/// Formats a time in RFC 3339 format, truncated to seconds. A time beyond the year 9999 is clamped.
fn format_timestamp(unix_ms: u64) -> String {
    let unix_s = (unix_ms / 1_000).cast_signed();
    let timestamp = Timestamp::from_second(unix_s).unwrap_or(Timestamp::MAX);
    format!("{timestamp:.0}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamp_is_truncated_to_seconds_and_clamped() {
        assert_eq!(format_timestamp(1_800_000_000_999), "2027-01-15T08:00:00Z");
        assert_eq!(format_timestamp(u64::MAX), "9999-12-30T22:00:00Z");
    }
}
