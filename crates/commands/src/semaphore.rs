//! `leasehold semaphore`: stores the limits of semaphores in the cluster.

use leasehold_client::{
    ChangeSettingResponse, ClientOptions, Error, SemaphoreSetting, Setting, SettingChange, SettingKind, change_setting,
    settings,
};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, print_notice, print_output, sanitize};
use serde::Serialize;
use serde_json::json;

use super::lock_format::slot_list;
use super::{diagnose, print_result};

const HEADER: [&str; 3] = ["SEMAPHORE", "LIMIT", "EXCLUDED"];
/// A longer range of slots is cut off here, which is still more than the cluster accepts.
const RANGE_LEN_MAX: usize = 1_024;

#[derive(Debug, clap::Subcommand)]
pub enum SemaphoreCommand {
    /// Store a limit, which replaces the --limit of every request; holders are never affected
    Set {
        /// Lock name
        name: String,
        /// Number of slots; 0 pauses the semaphore
        #[arg(long, value_name = "N")]
        limit: u32,
        /// Slots that are not granted again, such as 2,5 or 2-5; those of an earlier `set` return to service
        #[arg(long, value_name = "SLOTS", value_parser = parse_slots)]
        exclude: Vec<SlotList>,
        #[command(flatten)]
        common: SemaphoreArgs,
    },
    /// Remove a stored limit, so that the --limit of the requests counts again
    Unset {
        /// Lock name
        name: String,
        #[command(flatten)]
        common: SemaphoreArgs,
    },
    /// List the stored limits of a namespace
    #[command(alias = "list")]
    Ls(SemaphoreArgs),
}

#[derive(Debug, clap::Args)]
pub struct SemaphoreArgs {
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Clone)]
pub struct SlotList(Vec<u32>);

/// An empty list is valid, so that a script can pass a variable.
fn parse_slots(text: &str) -> Result<SlotList, String> {
    let slots = text.split([',', ' ']).map(str::trim).filter(|slot| !slot.is_empty());
    let mut list = Vec::new();
    for item in slots {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        match (first.parse::<u32>(), last.parse::<u32>()) {
            (Ok(first), Ok(last)) if first <= last => list.extend((first..=last).take(RANGE_LEN_MAX)),
            _ => return Err(format!("{item:?} is not a slot: list numbers from 0, such as 2,5 or 2-5")),
        }
    }
    Ok(SlotList(list))
}

#[derive(Debug, Serialize)]
struct StoredLimitJson {
    namespace: String,
    name: String,
    limit: u32,
    excluded: Vec<u32>,
}

impl StoredLimitJson {
    fn from_setting(setting: Setting) -> Option<Self> {
        let SettingKind::Semaphore(SemaphoreSetting { namespace, name, limit, exclude }) = setting.kind? else {
            return None;
        };
        Some(Self { namespace, name, limit: limit?, excluded: exclude })
    }

    fn row(&self) -> [String; 3] {
        let limit = if self.limit == 0 { "0 (paused)".to_owned() } else { self.limit.to_string() };
        [self.name.clone(), limit, slot_list(&self.excluded)]
    }
}

pub(super) async fn run(command: SemaphoreCommand) -> Result<Exit, Failure> {
    match command {
        SemaphoreCommand::Set { name, limit, exclude, common } => {
            set(name, limit, exclude.into_iter().flat_map(|list| list.0).collect(), &common).await?;
        }
        SemaphoreCommand::Unset { name, common } => unset(name, &common).await?,
        SemaphoreCommand::Ls(common) => list(&common).await?,
    }
    Ok(Exit::Ok)
}

async fn set(name: String, limit: u32, exclude: Vec<u32>, args: &SemaphoreArgs) -> Result<(), Failure> {
    let options = args.client.options();
    let setting =
        to_setting(SemaphoreSetting { namespace: options.namespace.clone(), name, limit: Some(limit), exclude });
    let response = apply(&options, SettingChange::Set(setting)).await?;
    let stored = response.setting.and_then(StoredLimitJson::from_setting);
    print_result(args.output.output, &stored, || output::print_table(HEADER, stored.iter().map(StoredLimitJson::row)))
}

async fn unset(name: String, args: &SemaphoreArgs) -> Result<(), Failure> {
    let options = args.client.options();
    let (namespace, shown) = (&options.namespace, sanitize(&name));
    let setting = to_setting(SemaphoreSetting {
        namespace: namespace.clone(),
        name: name.clone(),
        limit: None,
        exclude: Vec::new(),
    });
    let response = apply(&options, SettingChange::Remove(setting)).await?;
    let previous = response.previous.and_then(StoredLimitJson::from_setting);
    let removed = previous.is_some();
    print_result(args.output.output, &json!({"namespace": namespace, "name": name, "removed": removed}), || {
        if let Some(StoredLimitJson { excluded, .. }) = &previous {
            print_output(&format!("removed the stored limit of {shown}"));
            if !excluded.is_empty() {
                print_notice(&format!("leasehold: excluded slots are back in service: {}", slot_list(excluded)));
            }
        } else {
            print_notice(&format!("leasehold: nothing changed: {shown} has no stored limit in namespace {namespace}"));
        }
    })
}

async fn list(args: &SemaphoreArgs) -> Result<(), Failure> {
    let options = args.client.options();
    let all = diagnose(&options, settings(&options).await).await?.into_iter().filter_map(StoredLimitJson::from_setting);
    let limits: Vec<_> = all.filter(|stored| stored.namespace == options.namespace).collect();
    if limits.is_empty() {
        // The settings omit the namespaces that the client may not read, whereas this call is denied.
        diagnose(&options, leasehold_client::limits(&options, Some(&options.namespace)).await).await?;
    }
    print_result(args.output.output, &limits, || {
        output::print_table(HEADER, limits.iter().map(StoredLimitJson::row));
        if limits.is_empty() {
            print_notice(&format!("leasehold: no stored limits found in namespace {}", options.namespace));
        }
    })
}

async fn apply(options: &ClientOptions, change: SettingChange) -> Result<ChangeSettingResponse, Failure> {
    match change_setting(options, change).await {
        // To a node that does not know this kind of setting, the request has none.
        Err(Error::InvalidArgument { field, .. }) if field == "kind" => Err(Failure::new(
            Exit::Rejected,
            "this node does not support stored limits: upgrade all nodes, then run `leasehold cluster raise-level`",
        )),
        result => diagnose(options, result).await,
    }
}

fn to_setting(semaphore: SemaphoreSetting) -> Setting {
    Setting { kind: Some(SettingKind::Semaphore(semaphore)) }
}
