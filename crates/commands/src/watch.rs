//! `leasehold watch`: prints one line for each event.

use std::time::Duration;

use leasehold_client::{SessionId, WatchEvent, WatchItem, WatchTarget};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, Format, format_duration_ms, format_value, print_notice, sanitize};
use leasehold_json::{EventJson, RevisionText, WatchControlJson, event_name, reason_name};

use super::lock_format::mode_text;
use super::outage_monitor::OutageMonitor;
use crate::args::parse_session_id;

/// How long the stream may be idle before the cluster's status is checked. A healthy node sends a progress notification
/// every 5 s.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Debug, clap::Args)]
pub struct WatchArgs {
    /// Watch locks with this name prefix (default: all locks and sessions in the namespace)
    #[arg(conflicts_with_all = ["name", "session"])]
    prefix: Option<String>,
    /// Watch one lock
    #[arg(long, conflicts_with = "session")]
    name: Option<String>,
    /// Watch a single session, including its locks and queued requests
    #[arg(long, value_parser = parse_session_id, value_name = "ID")]
    session: Option<SessionId>,
    /// Resume after this revision, as printed by an earlier watch (default: start now)
    #[arg(long, value_name = "REV")]
    after: Option<RevisionText>,
    /// Exit after this many events
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    events: Option<u64>,
    /// Also print the current revision periodically while there are no events
    #[arg(long)]
    progress: bool,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: WatchArgs) -> Result<Exit, Failure> {
    let target = match (args.prefix, args.name, args.session) {
        (Some(prefix), ..) => WatchTarget::Prefix(prefix),
        (None, Some(name), _) => WatchTarget::Lock(name),
        (None, None, Some(session)) => WatchTarget::Session(session),
        (None, None, None) => WatchTarget::Namespace,
    };
    let client = connectivity::connect(&args.client).await?;
    let mut watch = match args.after {
        Some(RevisionText(after)) => client.watch_after(target, after),
        None => client.watch(target),
    };
    let mut left = args.events;
    let mut monitor = OutageMonitor::new(&args.client.connection, PROGRESS_TIMEOUT);
    while left != Some(0) {
        let Some(item) = monitor.wait_for_item(watch.next()).await? else { break };
        let item = item?;
        let has_reader = match args.output.output {
            Format::Json => print_json(&item, args.progress)?,
            Format::Table => print_line(&item, args.progress),
        };
        if !has_reader {
            break;
        }
        if matches!(item, WatchItem::Event(_)) {
            left = left.map(|left| left - 1);
        }
    }
    Ok(Exit::Ok)
}

/// Returns whether stdout still has a reader.
fn print_json(item: &WatchItem, show_progress: bool) -> Result<bool, Failure> {
    output::print_json(&match item {
        WatchItem::Event(event) => return output::print_json(&EventJson::from(event)),
        WatchItem::Progress(_) if !show_progress => return Ok(true),
        WatchItem::Started { from } => WatchControlJson::started(*from),
        WatchItem::Gap { after, from } => WatchControlJson::gap(*after, *from),
        WatchItem::Progress(revision) => WatchControlJson::progress(*revision),
    })
}

/// Returns whether stdout still has a reader.
fn print_line(item: &WatchItem, show_progress: bool) -> bool {
    match item {
        WatchItem::Event(event) => return output::print_output(&event_line(event)),
        WatchItem::Started { from } => {
            print_notice(&format!("leasehold: watching after revision {}", RevisionText(*from)))
        }
        WatchItem::Gap { after, from } if after.index > from.index => print_notice(&format!(
            "leasehold: the latest revision is {}, so revision {} is in the future or from another cluster; \
             watching for new events",
            RevisionText(*from),
            RevisionText(*after)
        )),
        WatchItem::Gap { after, from } => print_notice(&format!(
            "leasehold: skipping events between revisions {} and {}: they are no longer retained, or the cluster was \
             restored",
            RevisionText(*after),
            RevisionText(*from)
        )),
        WatchItem::Progress(revision) if show_progress => {
            print_notice(&format!("leasehold: no new events as of revision {}", RevisionText(*revision)))
        }
        WatchItem::Progress(_) => {}
    }
    true
}

/// Formats an event as a line such as `12.0  granted  orders  exclusive  token 7  by alice`.
fn event_line(event: &WatchEvent) -> String {
    let revision = RevisionText(event.revision.unwrap_or_default()).to_string();
    let mut words = vec![format!("{revision:<8}"), format!("{:<14}", event_name(event.r#type()))];
    if !event.name.is_empty() {
        words.push(sanitize(&event.name));
    }
    if event.mode() != leasehold_client::Mode::Unspecified {
        words.push(mode_text(event.mode(), event.permits, event.limit));
    }
    if event.token != 0 {
        words.push(format!("token {}", event.token));
    }
    if event.replaced != 0 {
        words.push(format!("instead of {}", event.replaced));
    }
    if !event.owner.is_empty() {
        words.push(format!("by {}", sanitize(&event.owner)));
    }
    if !event.lease.is_empty() {
        words.push(format!("lease {}", event.lease));
    }
    if event.r#type() == leasehold_client::EventType::ValueSet {
        words.push(format!("version {}: {}", event.version, sanitize(&format_value(&event.value))));
    }
    if let Some(reason) = reason_name(event.reason()) {
        words.push(reason.replace('_', " "));
    }
    if event.reserved_ms > 0 {
        words.push(format!("reserved for {}", format_duration_ms(event.reserved_ms)));
    }
    if !event.note.is_empty() {
        words.push(format!("({})", sanitize(&event.note)));
    }
    words.join("  ")
}
