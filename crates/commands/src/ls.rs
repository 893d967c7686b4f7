//! `leasehold ls`: lists locks.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_client::{Client, LockInfo, Reservation};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::{OutputArgs, parse_duration};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, Format, StreamingTable, format_age_ms, format_duration_ms, print_notice};
use leasehold_json::{LockJson, slots_of};

use super::lock_format::{capacity, mode_text, semaphore_text};
use super::not_found::prefix_hint;

#[derive(Debug, clap::Args)]
pub struct LsArgs {
    /// Only locks with this name prefix
    #[arg(default_value = "")]
    prefix: String,
    /// Only contended locks, longest wait first
    #[arg(long)]
    longest_wait: bool,
    /// List contended locks in every namespace that you can read; implies --longest-wait. Add --all for all locks
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// With -A, also list locks without waiters, by namespace and name. Shows how long each lock has been held
    #[arg(long, conflicts_with = "longest_wait")]
    all: bool,
    /// Only locks whose oldest holder has held them for longer than this; implies --all
    #[arg(long, value_parser = parse_duration, value_name = "DUR", conflicts_with = "longest_wait")]
    held_longer_than: Option<Duration>,
    /// Show only the first N locks
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    #[command(flatten)]
    pub client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl LsArgs {
    fn is_held_long_enough(&self, lock: &LockInfo) -> bool {
        self.held_longer_than.is_none_or(|age| held_ms(lock).is_some_and(|ms| Duration::from_millis(ms) > age))
    }
}

pub(super) async fn run(mut args: LsArgs) -> Result<Exit, Failure> {
    args.all |= args.held_longer_than.is_some();
    let client = connectivity::connect(&args.client).await?;
    let mut printer = Printer::new(&args);
    let (mut left, mut page_token) = (args.limit.unwrap_or(usize::MAX), String::new());
    let mut has_matches = false;
    // Print page by page: buffering a million locks would take a lot of memory and delay the first output.
    loop {
        let mut page = match args.longest_wait {
            _ if args.all_namespaces && args.all => {
                client.list_page_in_all_namespaces(&args.prefix, &page_token).await?
            }
            _ if args.all_namespaces => client.list_awaited_page_in_all_namespaces(&args.prefix, &page_token).await?,
            true => client.list_awaited_page(&args.prefix, &page_token).await?,
            false => client.list_page(&args.prefix, &page_token).await?,
        };
        page.locks.retain(|lock| args.is_held_long_enough(lock));
        has_matches |= !page.locks.is_empty();
        page.locks.truncate(left);
        left -= page.locks.len();
        page_token = page.next_page_token;
        let is_last = page_token.is_empty() || left == 0;
        if is_last && !has_matches {
            explain_empty_list(&client, &args).await;
        }
        // The first page that is printed determines the widths of the header.
        if page.locks.is_empty() && !is_last {
            continue;
        }
        if !printer.print_page(&page.locks, is_last)? || is_last {
            return Ok(Exit::Ok);
        }
    }
}

async fn explain_empty_list(client: &Client, args: &LsArgs) {
    if let Some((prefix, _)) = args.prefix.split_once(['*', '?']) {
        print_notice(&format!(
            "leasehold: no match for {:?}: ls takes a prefix, not a glob; try `leasehold ls {prefix}`",
            args.prefix
        ));
    }
    if args.output.output == Format::Json {
        return;
    }
    let is_contended_only = args.longest_wait || (args.all_namespaces && !args.all);
    let locks = if is_contended_only { "contended locks" } else { "locks" };
    let prefix = if args.prefix.is_empty() { String::new() } else { format!(" with the prefix {:?}", args.prefix) };
    let age = args.held_longer_than.map(|age| format!(" held longer than {}", output::format_duration(age)));
    let scope = if args.all_namespaces {
        let hint = if args.all { "" } else { "; `leasehold ls -A --all` also lists locks without waiters" };
        format!("any namespace that you can read{hint}")
    } else {
        let filter = |lock: &LockInfo| args.is_held_long_enough(lock) && (!is_contended_only || lock.waiter_count > 0);
        format!("namespace {:?}{}", client.options().namespace, prefix_hint(client, &args.prefix, filter).await)
    };
    print_notice(&format!("leasehold: no {locks}{prefix}{} in {scope}", age.unwrap_or_default()));
}

/// Returns the age of the oldest holder.
fn held_ms(lock: &LockInfo) -> Option<u64> {
    lock.holders.iter().map(|holder| holder.held_ms).max()
}

/// Prints successive pages as a single list.
enum Printer {
    Table {
        table: StreamingTable,
        /// Indexes into [`HEADER`] of the columns to print.
        visible_columns: Vec<usize>,
    },
    /// The flag is set once the first lock has been printed.
    Json(bool),
}

impl Printer {
    fn new(args: &LsArgs) -> Self {
        match args.output.output {
            Format::Table => {
                let is_shown = |at: &usize| match HEADER[*at] {
                    "NAMESPACE" => args.all_namespaces,
                    "HELD" => args.all,
                    "LONGEST WAIT" => args.all_namespaces || args.longest_wait,
                    _ => true,
                };
                let visible_columns: Vec<usize> = (0..HEADER.len()).filter(is_shown).collect();
                let table = StreamingTable::with_header(visible_columns.iter().map(|at| HEADER[*at]));
                Self::Table { table, visible_columns }
            }
            Format::Json => Self::Json(false),
        }
    }

    /// Returns whether stdout still has a reader.
    fn print_page(&mut self, locks: &[LockInfo], is_last: bool) -> Result<bool, Failure> {
        let has_printed_lock = match self {
            Self::Table { table, visible_columns } => {
                let rows: Vec<Row> = locks.iter().map(full_row).collect();
                for (at, title) in HEADER.into_iter().enumerate() {
                    if matches!(title, "PRINCIPAL" | "DETAILS") && rows.iter().all(|row| row[at].is_empty()) {
                        table.hide_column_title(title);
                    }
                }
                let cells = |row: Row| visible_columns.iter().map(move |at| row[*at].clone());
                return Ok(table.print(rows.into_iter().map(cells)));
            }
            Self::Json(has_printed_lock) => has_printed_lock,
        };
        // All pages form a single JSON array on one line.
        let mut text = String::new();
        for lock in locks {
            text.push(if std::mem::replace(has_printed_lock, true) { ',' } else { '[' });
            let lock = serde_json::to_string(&LockJson::from(lock));
            text.push_str(&lock.map_err(|error| Failure::internal(error.to_string()))?);
        }
        if is_last {
            text.push_str(if *has_printed_lock { "]\n" } else { "[]\n" });
        }
        Ok(output::print_bytes(text.as_bytes()))
    }
}

const HEADER: [&str; 11] =
    ["NAMESPACE", "LOCK", "MODE", "OWNER", "TOKEN", "HELD", "LEFT", "WAITERS", "LONGEST WAIT", "PRINCIPAL", "DETAILS"];

type Row = [String; HEADER.len()];

fn full_row(lock: &LockInfo) -> Row {
    // The first waiter is not always the oldest, because of upgrades and priorities.
    let longest = format_duration_ms(lock.waiters.iter().map(|waiter| waiter.waited_ms).max().unwrap_or_default());
    let [name, mode, owner, token, left, waiters] = base_row(lock);
    let principals: BTreeSet<&str> = lock.holders.iter().map(|holder| &*holder.principal).collect();
    let principals = principals.into_iter().filter(|name| !name.is_empty()).collect::<Vec<_>>().join(",");
    let held = held_ms(lock).map_or_else(|| "-".to_owned(), format_age_ms);
    [lock.namespace.clone(), name, mode, owner, token, held, left, waiters, longest, principals, details(lock)]
}

/// Describes the held slots, the longest minimum hold and the reservations, as in `slots 0-2,5; 1 reserved`.
fn details(lock: &LockInfo) -> String {
    let mut slots: Vec<u32> =
        lock.holders.iter().flat_map(|holder| slots_of(&holder.slot, &holder.slots)).copied().collect();
    slots.sort_unstable();
    let format_range = |range: &[u32]| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    };
    let ranges: Vec<String> = slots.chunk_by(|slot, next| next - slot == 1).map(format_range).collect();
    let noun = if slots.len() == 1 { "slot" } else { "slots" };
    let min_hold_ms = lock.holders.iter().map(|holder| holder.min_hold_ms).max().unwrap_or_default();
    let parts = [
        (!slots.is_empty()).then(|| format!("{noun} {}", ranges.join(","))),
        (min_hold_ms > 0).then(|| format!("min hold {}", format_duration_ms(min_hold_ms))),
        (!lock.reservations.is_empty()).then(|| format!("{} reserved", lock.reservations.len())),
        lock.semaphore.as_ref().map(semaphore_text),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

fn base_row(lock: &LockInfo) -> [String; 6] {
    let none = || "-".to_owned();
    let (name, waiters) = (lock.name.clone(), lock.waiter_count.to_string());
    match lock.holders.as_slice() {
        [] if lock.delay_left_ms > 0 => {
            [name, "delayed".to_owned(), none(), none(), format_duration_ms(lock.delay_left_ms), waiters]
        }
        [] => match lock.reservations.iter().min_by_key(|reservation| reservation.left_ms) {
            Some(Reservation { owner, token, left_ms, .. }) => {
                [name, "reserved".to_owned(), owner.clone(), token.to_string(), format_duration_ms(*left_ms), waiters]
            }
            None => [name, none(), none(), none(), none(), waiters],
        },
        [one] => {
            let mode = mode_text(one.mode(), one.permits, capacity(lock).unwrap_or(one.limit));
            [name, mode, one.owner.clone(), one.token.to_string(), format_duration_ms(one.left_ms), waiters]
        }
        [first, ..] => {
            let permits_held: u32 = lock.holders.iter().map(|holder| holder.permits).sum();
            let mode = mode_text(first.mode(), permits_held, capacity(lock).unwrap_or(first.limit));
            // The cluster truncates long lists of holders. `permits_held` is then only a lower bound, which is marked
            // with a `+`.
            let is_complete = lock.holders.len() == lock.holder_count as usize;
            let mode = if is_complete { mode } else { mode.replace('/', "+/") };
            [name, mode, format!("{} holders", lock.holder_count), none(), none(), waiters]
        }
    }
}
