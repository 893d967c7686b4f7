//! `leasehold access require`: whether callers need a token, and who would be shut out.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use leasehold_cli::args::{OutputArgs, ReachArgs};
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, Format, note, span_ms};
use leasehold_cli::reaching;
use leasehold_client::{AccessChange, ClientOptions, Error, RequireAccess, UnnamedUse, access, cluster_status};
use serde::Serialize;

use super::text::choice;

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
pub(crate) struct RequireArgs {
    /// Whether clients need an access token
    #[arg(ignore_case = true, value_parser = choice::<Switch>())]
    state: Switch,
    /// Report how many anonymous calls would have been rejected, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    reach: ReachArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// What `-o json` prints.
#[derive(Debug, Serialize)]
struct RequiredJson {
    required: bool,
}

/// What `--dry-run -o json` prints.
#[derive(Debug, Serialize)]
struct RehearsalJson<'a> {
    /// Whether tokens could be required now.
    possible: bool,
    /// Leases and sessions of the whole cluster that belong to nobody.
    anonymous_leases: u64,
    /// Legacy alias for `anonymous_leases`.
    leases_of_nobody: u64,
    nodes: Vec<UnnamedJson<'a>>,
    /// Nodes that did not answer.
    unreachable_nodes: &'a [u64],
    /// Legacy alias for `unreachable_nodes`.
    not_asked: &'a [u64],
}

#[derive(Debug, Serialize)]
struct UnnamedJson<'a> {
    node: u64,
    /// How long it has counted: since its start.
    counted_ms: u64,
    /// Calls without a token, by door.
    calls: BTreeMap<&'a str, u64>,
}

impl<'a> From<&'a UnnamedUse> for UnnamedJson<'a> {
    fn from(unnamed: &'a UnnamedUse) -> Self {
        let calls = unnamed.calls.iter().map(|one| (one.door.as_str(), one.calls)).collect();
        Self { node: unnamed.node_id, counted_ms: unnamed.counted_ms, calls }
    }
}

pub(in crate::verbs) async fn run(args: RequireArgs) -> Result<Exit, Failure> {
    let (options, format) = (args.reach.options(), args.output.output);
    let (on, dry_run) = (args.state == Switch::On, args.dry_run);
    if dry_run && !on {
        return Err(Failure::usage(
            "--dry-run: only applies to `require on`, because `require off` rejects no clients",
        ));
    }
    let change = AccessChange::Require(RequireAccess { on, dry_run });
    if dry_run {
        let unnamed = Unnamed::ask(&options).await?;
        let tried = super::change(&options, change).await;
        unnamed.print(tried.is_ok(), format)?;
        tried?;
        return Ok(Exit::Ok);
    }
    super::change(&options, change).await?;
    match format {
        Format::Json => {
            output::json(&RequiredJson { required: on })?;
        }
        Format::Table if on => note("leasehold: authentication is now required: anonymous clients are rejected"),
        Format::Table => note("leasehold: authentication is now optional: anonymous clients have full access"),
    }
    Ok(Exit::Ok)
}

/// What callers without a token do.
struct Unnamed {
    /// By node.
    by_node: BTreeMap<u64, UnnamedUse>,
    not_asked: Vec<u64>,
}

impl Unnamed {
    /// Asks all nodes, because each counts its own calls.
    async fn ask(options: &ClientOptions) -> Result<Self, Failure> {
        let status = match cluster_status(options).await {
            Ok(status) => status,
            Err(error) => return Err(reaching::unreached(options, error).await),
        };
        let mut addresses = options.endpoints.clone();
        if options.dialer.takes_learnt_addresses() {
            addresses
                .extend(status.nodes.iter().map(|node| node.address.clone()).filter(|address| !address.is_empty()));
        }
        addresses.sort_unstable();
        addresses.dedup();
        let asked = join_all(addresses.into_iter().map(|address| async move {
            let alone = ClientOptions { endpoints: vec![address], ..options.clone() };
            access(&alone).await
        }));
        let mut by_node = BTreeMap::new();
        for answer in asked.await {
            match answer {
                Ok(answer) => by_node.extend(answer.unnamed.map(|unnamed| (unnamed.node_id, unnamed))),
                // It may not be reachable from here.
                Err(Error::Unavailable { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let not_asked = status.nodes.iter().map(|node| node.id).filter(|id| !by_node.contains_key(id)).collect();
        Ok(Self { by_node, not_asked })
    }

    fn print(&self, possible: bool, format: Format) -> Result<(), Failure> {
        let leases = self.by_node.values().map(|unnamed| unnamed.leases).max().unwrap_or_default();
        if format == Format::Json {
            let nodes = self.by_node.values().map(UnnamedJson::from).collect();
            output::json(&RehearsalJson {
                possible,
                anonymous_leases: leases,
                leases_of_nobody: leases,
                nodes,
                unreachable_nodes: &self.not_asked,
                not_asked: &self.not_asked,
            })?;
            return Ok(());
        }
        output::table(["NODE", "UPTIME", "API", "ANONYMOUS CALLS"], self.by_node.values().flat_map(rows));
        for node in &self.not_asked {
            note(&format!("leasehold: node {node} did not respond, so its calls are not counted"));
        }
        if leases > 0 {
            note(&format!(
                "leasehold: open leases and sessions created anonymously: {leases}. Once authentication is required, \
                 their holders can still renew and release them, but cannot acquire new locks"
            ));
        }
        if possible {
            let calls: u64 = self.by_node.values().flat_map(|unnamed| &unnamed.calls).map(|one| one.calls).sum();
            let found = match calls {
                0 => "no anonymous calls were recorded".to_owned(),
                1 => "1 anonymous call would have been rejected".to_owned(),
                calls => format!("{calls} anonymous calls would have been rejected"),
            };
            note(&format!("leasehold: dry run: {found}; nothing was changed"));
        }
        Ok(())
    }
}

fn rows(unnamed: &UnnamedUse) -> Vec<[String; 4]> {
    let row = |door: &str, calls: u64| {
        let since = span_ms(unnamed.counted_ms / 1_000 * 1_000);
        [unnamed.node_id.to_string(), since, door.to_owned(), calls.to_string()]
    };
    if unnamed.calls.is_empty() {
        return vec![row("all", 0)];
    }
    unnamed.calls.iter().map(|one| row(&one.door, one.calls)).collect()
}
