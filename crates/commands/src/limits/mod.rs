//! `leasehold limits …`: shows and changes limits.

mod text;

use leasehold_client::{Error, LimitChange, LimitInfo, LimitUnit};
use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, print_notice, sanitize};
use leasehold_json::{non_empty, strip_enum_prefix as enum_name};
use leasehold_platform::settings;
use serde::Serialize;

use self::text::{cli_name, humanize_error, value_text};
use super::metrics_labels::{self, WithLabelsJson};
use super::{diagnose, print_result};

/// The variable that selects the namespace for other subcommands. `limits set` ignores it and changes all namespaces
/// unless `--namespace` is given.
const NAMESPACE_VARIABLE: &str = "LEASEHOLD_NAMESPACE";

#[derive(Debug, clap::Args)]
pub struct LimitsGetArgs {
    /// Namespace to show (default: the cluster-wide limits and the limits common to all namespaces)
    #[arg(value_parser = text::parse_namespace)]
    namespace: Option<String>,
    /// Same as NAMESPACE
    #[arg(long = "namespace", id = "flag", hide = true, conflicts_with = "namespace", value_name = "NAMESPACE")]
    #[arg(value_parser = text::parse_namespace)]
    by_flag: Option<String>,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub struct LimitsSetArgs {
    /// Limits to change, such as leases-max=100000 or ttl-max=1h; the value `default` resets a limit
    #[arg(required = true, value_name = "LIMIT=VALUE")]
    changes: Vec<String>,
    /// Apply to this namespace only; if omitted, apply to all namespaces that do not override the limit
    #[arg(long, value_parser = text::parse_namespace)]
    namespace: Option<String>,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct LimitsJson<'a> {
    /// `None` for the limits common to all namespaces.
    namespace: Option<&'a str>,
    limits: Vec<LimitJson<'a>>,
}

#[derive(Debug, Serialize)]
struct LimitJson<'a> {
    limit: &'a str,
    value: u64,
    /// Present only in the output of `limits set`.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_before: Option<u64>,
    /// `count`, `milliseconds` or `bytes`.
    unit: String,
    default: u64,
    /// Whether this namespace overrides the limit.
    #[serde(rename = "own")]
    is_override: bool,
    lowest: u64,
    highest: u64,
    /// `None` for limits that apply to a single request.
    used: Option<u64>,
    /// The namespace with the highest usage, for a limit common to all namespaces.
    #[serde(rename = "used_by")]
    top_namespace: Option<&'a str>,
}

impl<'a> LimitJson<'a> {
    fn new(info: &'a LimitInfo, value_before: Option<u64>) -> Self {
        Self {
            limit: &info.name,
            value: info.value,
            value_before,
            unit: enum_name(info.unit().as_str_name(), "LIMIT_UNIT_"),
            default: info.default_value,
            is_override: info.own,
            lowest: info.lowest,
            highest: info.highest,
            used: info.used,
            top_namespace: non_empty(&info.used_by),
        }
    }
}

pub(super) async fn get(args: LimitsGetArgs) -> Result<Exit, Failure> {
    let options = args.connection.client_options();
    let namespace = args.namespace.or(args.by_flag);
    let limits = diagnose(&options, leasehold_client::limits(&options, namespace.as_deref()).await).await?.limits;
    let json = limits.iter().map(|info| LimitJson::new(info, None)).collect();
    let mut labels = diagnose(&options, leasehold_client::metrics_labels(&options, namespace.as_deref()).await).await?;
    labels.retain(|label| label.name.is_empty());
    let json = WithLabelsJson::new(LimitsJson { namespace: namespace.as_deref(), limits: json }, &labels);
    print_result(args.output.output, &json, || {
        output::print_table(["LIMIT", "VALUE", "IN USE", "DEFAULT", "RANGE"], limits.iter().map(limit_row));
        metrics_labels::print_table(&labels);
    })?;
    Ok(Exit::Ok)
}

fn limit_row(info: &LimitInfo) -> [String; 5] {
    let text = |value| value_text(value, info.unit());
    let range = if info.lowest == info.highest {
        "fixed".to_owned()
    } else {
        format!("{} to {}", text(info.lowest), text(info.highest))
    };
    [cli_name(&info.name), text(info.value), usage_text(info), text(info.default_value), range]
}

/// Formats the current usage and its percentage of the limit.
fn usage_text(info: &LimitInfo) -> String {
    let Some(used) = info.used else { return "-".to_owned() };
    let percent = u128::from(used) * 100 / u128::from(info.value.max(1));
    let by = if info.used_by.is_empty() { String::new() } else { format!(" in {}", info.used_by) };
    format!("{} ({percent} %){by}", value_text(used, LimitUnit::Count))
}

pub(super) async fn set(args: LimitsSetArgs) -> Result<Exit, Failure> {
    let options = args.connection.client_options();
    let namespace = args.namespace.as_deref();
    // Fetch the limits and their units from the cluster, which may run a different build.
    let known = diagnose(&options, leasehold_client::limits(&options, namespace).await).await?.limits;
    let changes = args.changes.iter().map(|change| text::parse_change(change, &known));
    let changes: Vec<LimitChange> = changes.collect::<Result<_, String>>().map_err(Failure::usage)?;
    let changed = match leasehold_client::set_limits(&options, namespace, changes).await {
        Err(Error::InvalidArgument { field, message }) => {
            return Err(Failure::usage(humanize_error(&field, &message, &known)));
        }
        result => diagnose(&options, result).await?.limits,
    };
    if namespace.is_none() && settings::read_env_var(NAMESPACE_VARIABLE).is_ok_and(|name| name.is_some()) {
        print_notice(&format!(
            "leasehold: this change applies to all namespaces: `limits set` ignores {NAMESPACE_VARIABLE}"
        ));
    }
    let changed: Vec<(LimitInfo, u64)> =
        changed.into_iter().filter_map(|entry| Some((entry.limit?, entry.value_before))).collect();
    for warning in changed.iter().filter_map(|(info, _)| over_limit_warning(info, namespace)) {
        print_notice(&warning);
    }
    let json = changed.iter().map(|(info, before)| LimitJson::new(info, Some(*before))).collect();
    print_result(args.output.output, &LimitsJson { namespace, limits: json }, || {
        let row = |(info, before): &(LimitInfo, u64)| {
            let text = |value| value_text(value, info.unit());
            [cli_name(&info.name), text(*before), text(info.value), usage_text(info)]
        };
        output::print_table(["LIMIT", "BEFORE", "NOW", "IN USE"], changed.iter().map(row));
    })?;
    Ok(Exit::Ok)
}

/// Returns a warning if the current usage exceeds the limit.
fn over_limit_warning(info: &LimitInfo, namespace: Option<&str>) -> Option<String> {
    let used = info.used.filter(|used| *used > info.value)?;
    let (name, namespace_name) = (cli_name(&info.name), sanitize(namespace.unwrap_or(&info.used_by)));
    let (used, value) = (value_text(used, info.unit()), value_text(info.value, info.unit()));
    Some(format!(
        "leasehold: namespace {namespace_name} exceeds the new {name} (usage {used}, limit {value}). Existing holders are not \
         affected. New requests are rejected until usage is below the limit"
    ))
}
