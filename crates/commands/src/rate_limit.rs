//! `leasehold rate-limit`: limits how fast a principal can acquire locks.

use leasehold_client::{RateLimit, Setting, SettingChange, SettingKind, change_setting, settings};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, print_notice, print_output};
use serde::Serialize;
use serde_json::json;

use super::{SettingArgs, diagnose, print_result};

const HEADER: [&str; 2] = ["PRINCIPAL", "ACQUIRES PER SECOND PER NODE"];

#[derive(Debug, clap::Subcommand)]
pub enum RateLimitCommand {
    /// Limit a principal's new acquires; renewals and releases are never rejected
    Set {
        /// Principal name, as shown by `top` and `access ls`
        principal: String,
        /// Acquires per second that each node accepts
        #[arg(value_parser = clap::value_parser!(u32).range(1..))]
        per_second: u32,
        #[command(flatten)]
        common: SettingArgs,
    },
    /// Remove a principal's rate limit
    Remove {
        /// Principal name, as shown by `rate-limit ls`
        principal: String,
        #[command(flatten)]
        common: SettingArgs,
    },
    /// List the rate limits; they are visible only to admins of all namespaces
    #[command(alias = "list")]
    Ls(SettingArgs),
}

#[derive(Debug, Serialize)]
struct RateLimitJson {
    principal: String,
    per_second: u32,
}

impl RateLimitJson {
    fn from_setting(setting: Setting) -> Option<Self> {
        let SettingKind::RateLimit(RateLimit { principal, per_second }) = setting.kind? else { return None };
        Some(Self { principal, per_second })
    }

    fn row(&self) -> [String; 2] {
        [self.principal.clone(), self.per_second.to_string()]
    }
}

pub(super) async fn run(command: RateLimitCommand) -> Result<Exit, Failure> {
    match command {
        RateLimitCommand::Set { principal, per_second, common } => set(principal, per_second, &common).await?,
        RateLimitCommand::Remove { principal, common } => remove(&principal, &common).await?,
        RateLimitCommand::Ls(common) => list(&common).await?,
    }
    Ok(Exit::Ok)
}

async fn set(principal: String, per_second: u32, args: &SettingArgs) -> Result<(), Failure> {
    let (options, change) = (args.connection.client_options(), SettingChange::Set(to_setting(&principal, per_second)));
    diagnose(&options, change_setting(&options, change).await).await?;
    let limit = RateLimitJson { principal, per_second };
    print_result(args.output.output, &limit, || output::print_table(HEADER, [limit.row()]))
}

async fn remove(principal: &str, args: &SettingArgs) -> Result<(), Failure> {
    let (options, change) = (args.connection.client_options(), SettingChange::Remove(to_setting(principal, 0)));
    let removed = diagnose(&options, change_setting(&options, change).await).await?.previous.is_some();
    print_result(args.output.output, &json!({"principal": principal, "removed": removed}), || {
        if removed {
            print_output(&format!("removed the rate limit of {principal:?}"));
        } else {
            print_notice(&format!("leasehold: nothing changed: {principal:?} has no rate limit"));
        }
    })
}

async fn list(args: &SettingArgs) -> Result<(), Failure> {
    let options = args.connection.client_options();
    let settings = diagnose(&options, settings(&options).await).await?;
    let limits: Vec<_> = settings.into_iter().filter_map(RateLimitJson::from_setting).collect();
    print_result(args.output.output, &limits, || {
        output::print_table(HEADER, limits.iter().map(RateLimitJson::row));
        if limits.is_empty() {
            print_notice("leasehold: no rate limits found (they are visible only to admins of all namespaces)");
        }
    })
}

fn to_setting(principal: &str, per_second: u32) -> Setting {
    Setting { kind: Some(SettingKind::RateLimit(RateLimit { principal: principal.to_owned(), per_second })) }
}
