//! `leasehold access locks`: lists the locks that a principal holds.

use leasehold_client::PrincipalLock;
use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, Format, format_duration_ms, print_notice};
use leasehold_json::HolderJson;
use serde::Serialize;

use super::{list_access, parse};
use crate::lock_format::mode_text;
use crate::{diagnose, print_result};

#[derive(Debug, clap::Args)]
pub struct AccessLocksArgs {
    /// The principal, as listed by `access ls`
    #[arg(value_parser = parse::parse_principal)]
    name: String,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct PrincipalLockJson<'a> {
    namespace: &'a str,
    name: &'a str,
    holder: Option<HolderJson<'a>>,
    waiter_count: u32,
}

impl<'a> From<&'a PrincipalLock> for PrincipalLockJson<'a> {
    fn from(lock: &'a PrincipalLock) -> Self {
        let PrincipalLock { namespace, name, holder, waiter_count } = lock;
        Self { namespace, name, holder: holder.as_ref().map(Into::into), waiter_count: *waiter_count }
    }
}

pub(crate) async fn run(args: AccessLocksArgs) -> Result<Exit, Failure> {
    let options = args.connection.client_options();
    let name = parse::find_principal(&list_access(&options).await?.entries, &args.name)?;
    let locks = diagnose(&options, leasehold_client::principal_locks(&options, &name).await).await?;
    if locks.is_empty() && args.output.output == Format::Table {
        print_notice(&format!("leasehold: {name:?} holds no locks in any namespace"));
    }
    let json: Vec<_> = locks.iter().map(PrincipalLockJson::from).collect();
    let header = ["NAMESPACE", "LOCK", "MODE", "OWNER", "TOKEN", "LEFT", "WAITERS"];
    print_result(args.output.output, &json, || output::print_table(header, locks.iter().cloned().map(lock_row)))?;
    Ok(Exit::Ok)
}

fn lock_row(lock: PrincipalLock) -> [String; 7] {
    let holder = lock.holder.unwrap_or_default();
    let mode = mode_text(holder.mode(), holder.permits, holder.limit);
    let (token, left) = (holder.token.to_string(), format_duration_ms(holder.left_ms));
    [lock.namespace, lock.name, mode, holder.owner, token, left, lock.waiter_count.to_string()]
}
