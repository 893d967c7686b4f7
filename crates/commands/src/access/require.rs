//! `leasehold access require`: turns mandatory authentication on or off, or reports what it would reject.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use leasehold_client::{AccessChange, ClientOptions, Error, RequireAccess, UnnamedUse, access, cluster_status};
use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, Format, format_duration_ms, print_notice};
use serde::Serialize;

use super::parse::lenient_enum;
use crate::{diagnose, print_result};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Switch {
    /// Reject clients without a token
    #[value(aliases = ["true", "yes"])]
    On,
    /// Allow anonymous clients
    #[value(aliases = ["false", "no"])]
    Off,
}

#[derive(Debug, clap::Args)]
pub struct RequireArgs {
    /// Whether clients need an access token
    #[arg(ignore_case = true, value_parser = lenient_enum::<Switch>())]
    state: Switch,
    /// Report how many anonymous calls would have been rejected, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct TokenPolicyJson {
    required: bool,
}

/// The JSON output of `--dry-run`.
#[derive(Debug, Serialize)]
struct DryRunJson<'a> {
    /// Whether `access require on` would succeed now.
    #[serde(rename = "possible")]
    would_succeed: bool,
    /// The number of leases and sessions in the cluster that were created anonymously.
    anonymous_leases: u64,
    nodes: Vec<AnonymousUsageJson<'a>>,
    /// Nodes that did not respond.
    unreachable_nodes: &'a [u64],
}

#[derive(Debug, Serialize)]
struct AnonymousUsageJson<'a> {
    node: u64,
    /// The period that the counts cover, which is the node's uptime.
    #[serde(rename = "counted_ms")]
    period_ms: u64,
    /// The number of anonymous calls per API.
    calls: BTreeMap<&'a str, u64>,
}

impl<'a> From<&'a UnnamedUse> for AnonymousUsageJson<'a> {
    fn from(usage: &'a UnnamedUse) -> Self {
        let calls = usage.calls.iter().map(|api_calls| (api_calls.door.as_str(), api_calls.calls)).collect();
        Self { node: usage.node_id, period_ms: usage.counted_ms, calls }
    }
}

pub(crate) async fn run(args: RequireArgs) -> Result<Exit, Failure> {
    let (options, format) = (args.connection.client_options(), args.output.output);
    let (on, dry_run) = (args.state == Switch::On, args.dry_run);
    if dry_run && !on {
        return Err(Failure::usage(
            "--dry-run: only applies to `require on`, because `require off` rejects no clients",
        ));
    }
    let change = AccessChange::Require(RequireAccess { on, dry_run });
    if dry_run {
        let usage = AnonymousUsage::collect(&options).await?;
        let result = super::change_access(&options, change).await;
        usage.print(result.is_ok(), format)?;
        return result.map(|_| Exit::Ok);
    }
    super::change_access(&options, change).await?;
    let notice = if on {
        "leasehold: authentication is now required: anonymous clients are rejected"
    } else {
        "leasehold: authentication is now optional: anonymous clients can read and acquire any lock"
    };
    print_result(format, &TokenPolicyJson { required: on }, || print_notice(notice))?;
    Ok(Exit::Ok)
}

/// The anonymous usage of the whole cluster.
struct AnonymousUsage {
    by_node: BTreeMap<u64, UnnamedUse>,
    unreachable_nodes: Vec<u64>,
}

impl AnonymousUsage {
    /// Queries every node, because each one counts only its own calls.
    async fn collect(options: &ClientOptions) -> Result<Self, Failure> {
        let status = diagnose(options, cluster_status(options).await).await?;
        let mut addresses = options.endpoints.clone();
        if options.dialer.takes_learnt_addresses() {
            addresses
                .extend(status.nodes.iter().map(|node| node.address.clone()).filter(|address| !address.is_empty()));
        }
        addresses.sort_unstable();
        addresses.dedup();
        let responses = join_all(addresses.into_iter().map(|address| async move {
            access(&ClientOptions { endpoints: vec![address], ..options.clone() }).await
        }));
        let mut by_node = BTreeMap::new();
        for response in responses.await {
            match response {
                Ok(response) => by_node.extend(response.unnamed.map(|usage| (usage.node_id, usage))),
                // The node may be unreachable from this machine.
                Err(Error::Unavailable { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let unreachable_nodes =
            status.nodes.iter().map(|node| node.id).filter(|id| !by_node.contains_key(id)).collect();
        Ok(Self { by_node, unreachable_nodes })
    }

    fn print(&self, would_succeed: bool, format: Format) -> Result<(), Failure> {
        let leases = self.by_node.values().map(|usage| usage.leases).max().unwrap_or_default();
        if format == Format::Json {
            let nodes = self.by_node.values().map(AnonymousUsageJson::from).collect();
            output::print_json(&DryRunJson {
                would_succeed,
                anonymous_leases: leases,
                nodes,
                unreachable_nodes: &self.unreachable_nodes,
            })?;
            return Ok(());
        }
        output::print_table(["NODE", "UPTIME", "API", "ANONYMOUS CALLS"], self.by_node.values().flat_map(usage_rows));
        for node in &self.unreachable_nodes {
            print_notice(&format!("leasehold: node {node} did not respond, so its calls are not counted"));
        }
        if leases > 0 {
            print_notice(&format!(
                "leasehold: open leases and sessions created anonymously: {leases}. Once authentication is required, \
                 their holders can still renew and release them, but cannot acquire new locks"
            ));
        }
        if would_succeed {
            let calls: u64 = self.by_node.values().flat_map(|usage| &usage.calls).map(|api| api.calls).sum();
            let found = match calls {
                0 => "no anonymous calls were recorded".to_owned(),
                1 => "1 anonymous call would have been rejected".to_owned(),
                calls => format!("{calls} anonymous calls would have been rejected"),
            };
            print_notice(&format!("leasehold: dry run: {found}; nothing was changed"));
        }
        Ok(())
    }
}

fn usage_rows(usage: &UnnamedUse) -> Vec<[String; 4]> {
    let row = |api: &str, calls: u64| {
        let uptime = format_duration_ms(usage.counted_ms / 1_000 * 1_000);
        [usage.node_id.to_string(), uptime, api.to_owned(), calls.to_string()]
    };
    if usage.calls.is_empty() {
        return vec![row("all", 0)];
    }
    usage.calls.iter().map(|api_calls| row(&api_calls.door, api_calls.calls)).collect()
}
