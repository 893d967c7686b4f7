//! `leasehold track` and `untrack`: select the locks whose history the cluster replicates.

use std::path::Path;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use leasehold_client::{Setting, SettingChange, SettingKind, TrackedPattern, change_setting};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_io::args::{OutputArgs, parse_nonzero_duration};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, print_notice, print_output};
use leasehold_json::TrackedPatternJson;
use serde_json::json;

use super::tracked::{PATTERN_HEADER, pattern_row};
use super::{diagnose, print_result, to_millis};

pub(crate) const HELP: &str = "The history of a tracked lock survives restarts. Thresholds are reported by `leasehold \
 tracked`, the console and /metrics; they never end a grant or a wait. Tracking a pattern again replaces all of its \
 options.\n\nExample: leasehold track cron/backup --expect-every 25h --held-max 1h";

#[derive(Debug, clap::Args)]
pub struct TrackArgs {
    /// Report a lock that has had no grant, or only failed runs, for this long
    #[arg(long, value_parser = parse_nonzero_duration, value_name = "DUR")]
    expect_every: Option<Duration>,
    /// Report a lock that is held for longer than this
    #[arg(long, value_parser = parse_nonzero_duration, value_name = "DUR")]
    held_max: Option<Duration>,
    /// Report a lock with a request that is queued for longer than this
    #[arg(long, value_parser = parse_nonzero_duration, value_name = "DUR")]
    wait_max: Option<Duration>,
    /// Keep the locks out of /metrics; Prometheus then cannot alert on them
    #[arg(long)]
    no_metrics: bool,
    #[command(flatten)]
    target: PatternArgs,
}

#[derive(Debug, clap::Args)]
pub struct PatternArgs {
    /// Lock name, or a prefix followed by *, in quotes: 'cron/*'
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pattern: String,
    /// Further file names from an unquoted pattern
    #[arg(hide = true)]
    expanded: Vec<String>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl PatternArgs {
    /// Returns the pattern without options. Reports a `*` that the shell has replaced with file names.
    fn to_pattern(&self) -> Result<TrackedPattern, Failure> {
        let advice = "if the shell expanded a *, put the pattern in quotes, as in 'cron/*'";
        if !self.expanded.is_empty() {
            return Err(Failure::usage(format!("expected one pattern, got {}: {advice}", self.expanded.len() + 1)));
        }
        // Only a warning, because locks are often named after files.
        if Path::new(&self.pattern).exists() {
            print_notice(&format!("leasehold: {:?} is also a file name: {advice}", self.pattern));
        }
        Ok(TrackedPattern {
            namespace: self.client.namespace.clone(),
            pattern: self.pattern.clone(),
            ..Default::default()
        })
    }
}

pub(super) async fn track(args: TrackArgs) -> Result<Exit, Failure> {
    // 0 means no threshold, so a duration below 1 ms is rounded up.
    let threshold_ms = |threshold: Option<Duration>| threshold.map_or(0, |duration| to_millis(duration).max(1));
    let pattern = TrackedPattern {
        expect_every_ms: threshold_ms(args.expect_every),
        held_max_ms: threshold_ms(args.held_max),
        wait_max_ms: threshold_ms(args.wait_max),
        without_metrics: args.no_metrics,
        ..args.target.to_pattern()?
    };
    let options = args.target.client.options();
    let changed = diagnose(&options, change_setting(&options, SettingChange::Set(to_setting(pattern))).await).await?;
    let mut tracked = from_setting(changed.setting).unwrap_or_default();
    if let Some(previous) = from_setting(changed.previous) {
        tracked.since_unix_ms = previous.since_unix_ms;
        if previous != tracked {
            print_notice("leasehold: the pattern was already tracked: replaced all its options, and kept the history");
        }
        if previous.without_metrics && !tracked.without_metrics && tracked.pattern.ends_with('*') {
            print_notice("leasehold: locks that are already tracked stay out of /metrics until you track them by name");
        }
    }
    print_result(args.target.output.output, &TrackedPatternJson::from(&tracked), || {
        output::print_table(PATTERN_HEADER, [pattern_row(&tracked)]);
    })?;
    if !tracked.without_metrics {
        print_notice(
            "leasehold: unless tokens are required, anyone can read tracked lock names in /metrics (see --no-metrics)",
        );
    } else if !args.no_metrics {
        print_notice("leasehold: added --no-metrics, because the prefix matches locks that are tracked with it");
    }
    if tracked.pattern.ends_with('*') && args.expect_every.is_some() {
        print_notice(
            "leasehold: a prefix tracks each lock from its next grant: to detect a job that never starts, track \
             its lock by name",
        );
    }
    Ok(Exit::Ok)
}

pub(super) async fn untrack(args: PatternArgs) -> Result<Exit, Failure> {
    let (options, change) = (args.client.options(), SettingChange::Remove(to_setting(args.to_pattern()?)));
    let previous = from_setting(diagnose(&options, change_setting(&options, change).await).await?.previous);
    let removed = previous.is_some();
    let (namespace, pattern) = (&args.client.namespace, &args.pattern);
    print_result(args.output.output, &json!({"namespace": namespace, "pattern": pattern, "removed": removed}), || {
        if removed {
            print_output(&format!("untracked {pattern:?} in namespace {namespace:?}"));
        } else if !pattern.ends_with('*') {
            print_notice(&format!(
                "leasehold: namespace {namespace:?} has no pattern {pattern:?}: if a prefix tracks this lock, its \
                 history was deleted; otherwise nothing changed (see `leasehold tracked -A`)"
            ));
        } else {
            print_notice(&format!(
                "leasehold: nothing changed: namespace {namespace:?} has no pattern {pattern:?} (see `leasehold \
                 tracked -A`)"
            ));
        }
    })?;
    if previous.is_some_and(|previous| previous.without_metrics) {
        print_notice("leasehold: if a wider prefix is tracked with metrics, later grants can add names to /metrics");
    }
    Ok(Exit::Ok)
}

fn to_setting(pattern: TrackedPattern) -> Setting {
    Setting { kind: Some(SettingKind::Tracked(pattern)) }
}

fn from_setting(setting: Option<Setting>) -> Option<TrackedPattern> {
    if let SettingKind::Tracked(pattern) = setting?.kind? { Some(pattern) } else { None }
}
