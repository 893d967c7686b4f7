//! `leasehold redis`: maps Redis databases to namespaces, and moves locks from and to a Redis.

use clap::builder::NonEmptyStringValueParser;
use leasehold_client::{Error, RedisDatabase, Setting, SettingChange, SettingKind, change_setting, settings};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output;
use leasehold_redis_copy::{self as copy, FinishArgs, MoveArgs, MoveCommand, OpenArgs};
use serde::Serialize;

use super::{SettingArgs, diagnose, print_result};

/// The highest database number that a node accepts.
pub const REDIS_DATABASE_MAX: u32 = 255;
const HEADER: [&str; 2] = ["DATABASE", "NAMESPACE"];

#[derive(Debug, clap::Subcommand)]
pub enum RedisCommand {
    /// List the mapped databases whose namespaces you may read
    Databases(SettingArgs),
    /// Map a database to a namespace on all nodes, so that Redis clients can select it
    Map {
        /// Database number, from 1 to 255
        #[arg(value_parser = parse_database)]
        database: u32,
        /// Namespace for the locks of this database; clients need access to it
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        namespace: String,
        #[command(flatten)]
        common: SettingArgs,
    },
    /// Remove the mapping of a database; rejected while its namespace has locks or sessions
    Unmap {
        /// Database number, from 1 to 255
        #[arg(value_parser = parse_database)]
        database: u32,
        #[command(flatten)]
        common: SettingArgs,
    },
    /// Check a move, and close its target, so that a proxy can be given both sides (see docs/migrate.md)
    Prepare(Box<MoveArgs>),
    /// Close the source, copy its live locks, and open the target; completes or reverses an interrupted move
    Move(Box<MoveArgs>),
    /// End a move to the cluster once no client can reach the Redis, so that a restore leaves the namespace open
    Finish(FinishArgs),
    /// Open a closed namespace to Redis clients, without checking or closing any Redis
    Open(OpenArgs),
}

#[derive(Debug, Serialize)]
struct MappingJson {
    database: u32,
    /// `None` if `unmap` found no mapping.
    namespace: Option<String>,
}

impl MappingJson {
    fn from_setting(setting: Setting) -> Option<Self> {
        let SettingKind::RedisDatabase(RedisDatabase { database, namespace }) = setting.kind? else { return None };
        Some(Self { database, namespace: Some(namespace).filter(|name| !name.is_empty()) })
    }

    fn row(&self) -> [String; 2] {
        [self.database.to_string(), self.namespace.as_deref().unwrap_or("-").to_owned()]
    }
}

pub(super) async fn run(command: RedisCommand) -> Result<Exit, Failure> {
    let setting =
        |database, namespace| Setting { kind: Some(SettingKind::RedisDatabase(RedisDatabase { database, namespace })) };
    let (change, header, args) = match command {
        RedisCommand::Databases(args) => return list(args).await,
        RedisCommand::Prepare(args) => return copy::run(MoveCommand::Prepare(&args)).await,
        RedisCommand::Move(args) => return copy::run(MoveCommand::Move(&args)).await,
        RedisCommand::Finish(args) => return copy::run(MoveCommand::Finish(&args)).await,
        RedisCommand::Open(args) => return copy::run(MoveCommand::Open(&args)).await,
        RedisCommand::Map { database, namespace, common } => {
            (SettingChange::Set(setting(database, namespace)), HEADER, common)
        }
        RedisCommand::Unmap { database, common } => {
            (SettingChange::Remove(setting(database, String::new())), ["DATABASE", "UNMAPPED FROM"], common)
        }
    };
    let options = args.connection.client_options();
    let is_map = matches!(change, SettingChange::Set(_));
    let changed = match change_setting(&options, change).await {
        // `parse_database` has checked the range, so the number is invalid only if it is mapped to another namespace.
        Err(Error::InvalidArgument { field, message }) if is_map && field == "database" => {
            let advice = "If it is still in use, choose another number, or database 0, which needs no mapping";
            return Err(Failure::usage(format!("{message}. {advice}")));
        }
        result => diagnose(&options, result).await?,
    };
    let mapping = changed.setting.and_then(MappingJson::from_setting);
    print_result(args.output.output, &mapping, || output::print_table(header, mapping.iter().map(MappingJson::row)))?;
    Ok(Exit::Ok)
}

async fn list(args: SettingArgs) -> Result<Exit, Failure> {
    let options = args.connection.client_options();
    let settings = diagnose(&options, settings(&options).await).await?;
    let mappings: Vec<_> = settings.into_iter().filter_map(MappingJson::from_setting).collect();
    print_result(args.output.output, &mappings, || output::print_table(HEADER, mappings.iter().map(MappingJson::row)))?;
    Ok(Exit::Ok)
}

fn parse_database(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(0) => Err("database 0 always uses the namespace of the client's credential".to_owned()),
        Ok(database @ 1..=REDIS_DATABASE_MAX) => Ok(database),
        _ => Err(format!("expected a number from 1 to {REDIS_DATABASE_MAX}")),
    }
}
