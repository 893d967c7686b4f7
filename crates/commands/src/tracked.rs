//! `leasehold tracked`: shows the state and last grant of each tracked lock.

use leasehold_client::{ListTrackedResponse, TrackedLock, TrackedPattern, tracked_locks};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, format_age_ms, format_duration_ms, print_notice, print_output};
use leasehold_json::TrackedJson;

use super::history::outcome_text;
use super::metrics_labels::{self, WithLabelsJson};
use super::{diagnose, print_result};

pub(crate) const HELP: &str = "STATE lists problems: last run failed, and the thresholds of `leasehold track` that are \
 exceeded (overdue, no recent success, held too long, waiting too long). Without problems, it is ok if the last run was \
 released with the exit status 0, and outcome unknown if its release had no status. Both satisfy --expect-every. \
 OWNER, HELD and OUTCOME describe the oldest holder or, if the lock is free, the last grant. \
 FAILED TRIES counts the try-locks that found the lock held, since each node started. If tokens are \
 required, METRICS LABEL is what /metrics and alerts show in place of a name, unless Prometheus has a token.";

pub(super) const PATTERN_HEADER: [&str; 6] =
    ["NAMESPACE", "PATTERN", "EXPECT EVERY", "HELD MAX", "WAIT MAX", "METRICS"];
const LOCK_HEADER: [&str; 10] =
    ["NAMESPACE", "LOCK", "STATE", "LAST GRANT", "OWNER", "HELD", "OUTCOME", "WAITERS", "FAILED TRIES", "LAST SUCCESS"];

#[derive(Debug, clap::Args)]
pub struct TrackedArgs {
    /// List the tracked locks of every namespace that you can read
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: TrackedArgs) -> Result<Exit, Failure> {
    let options = args.client.options();
    let namespace = (!args.all_namespaces).then_some(options.namespace.as_str());
    let tracked = diagnose(&options, tracked_locks(&options, namespace, 1).await).await?;
    let mut labels = diagnose(&options, leasehold_client::metrics_labels(&options, namespace).await).await?;
    let patterns = || tracked.patterns.iter().filter_map(|status| status.pattern.as_ref());
    labels.retain(|label| patterns().any(|pattern| pattern.namespace == label.namespace));
    print_result(args.output.output, &WithLabelsJson::new(TrackedJson::from(&tracked), &labels), || {
        print_tables(&tracked, namespace);
        metrics_labels::print_table(&labels);
    })?;
    Ok(Exit::Ok)
}

fn print_tables(tracked: &ListTrackedResponse, namespace: Option<&str>) {
    if tracked.patterns.is_empty() {
        let scope = namespace.map_or(String::new(), |name| format!(" in namespace {name:?} (-A lists all namespaces)"));
        return print_notice(&format!("leasehold: no tracked locks{scope}: add one with `leasehold track NAME`"));
    }
    output::print_table(LOCK_HEADER, tracked.locks.iter().map(|lock| lock_row(lock, tracked.now_unix_ms)));
    print_output("");
    let patterns = tracked.patterns.iter().filter_map(|status| Some((status.pattern.as_ref()?, status)));
    output::print_table(PATTERN_HEADER, patterns.clone().map(|(pattern, _)| pattern_row(pattern)));
    for (TrackedPattern { namespace, pattern, .. }, status) in patterns {
        let problem = match status.lock_count {
            count if status.full => {
                format!("is full at {count} locks, so new ones are not tracked: use narrower patterns")
            }
            0 => "has not matched a grant yet".to_owned(),
            _ => continue,
        };
        print_notice(&format!("leasehold: {pattern:?} in namespace {namespace:?} {problem}"));
    }
}

pub(super) fn pattern_row(tracked: &TrackedPattern) -> [String; PATTERN_HEADER.len()] {
    let threshold = |ms| if ms == 0 { "-".to_owned() } else { format_duration_ms(ms) };
    [
        tracked.namespace.clone(),
        tracked.pattern.clone(),
        threshold(tracked.expect_every_ms),
        threshold(tracked.held_max_ms),
        threshold(tracked.wait_max_ms),
        if tracked.without_metrics { "no" } else { "yes" }.to_owned(),
    ]
}

fn lock_row(lock: &TrackedLock, now_unix_ms: u64) -> [String; LOCK_HEADER.len()] {
    let age = |unix_ms| format_age_ms(now_unix_ms.saturating_sub(unix_ms));
    let [last_grant, last_success] = [lock.last_granted_unix_ms, lock.last_success_unix_ms].map(|last| match last {
        Some(unix_ms) => format!("{} ago", age(unix_ms)),
        None => format!("none in {}", age(lock.since_unix_ms)),
    });
    let [owner, held, outcome] = match lock.runs.first() {
        // Of several holders, the oldest is the one that `--held-max` applies to.
        _ if lock.holders > 0 => [lock.owner.clone(), format_age_ms(lock.held_ms), "still held".to_owned()],
        Some(run) => [run.owner.clone(), format_age_ms(run.held_ms()), outcome_text(run)],
        None => ["-"; 3].map(str::to_owned),
    };
    let waiters = match lock.waiters {
        0 => "0".to_owned(),
        count => format!("{count} ({})", format_age_ms(lock.longest_wait_ms)),
    };
    let (namespace, name, failed_tries) = (lock.namespace.clone(), lock.name.clone(), lock.failed_tries.to_string());
    [namespace, name, state_text(lock), last_grant, owner, held, outcome, waiters, failed_tries, last_success]
}

fn state_text(lock: &TrackedLock) -> String {
    let checks = [
        (lock.last_run_failed, "last run failed"),
        (lock.overdue, "overdue"),
        (lock.success_overdue && !lock.overdue, "no recent success"),
        (lock.held_too_long, "held too long"),
        (lock.waiting_too_long, "waiting too long"),
    ];
    let problems: Vec<_> = checks.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect();
    match lock.last_released_unix_ms {
        _ if !problems.is_empty() => problems.join(", "),
        _ if lock.last_run_succeeded => "ok".to_owned(),
        Some(_) => "outcome unknown".to_owned(),
        None => "no outcome yet".to_owned(),
    }
}
