//! `leasehold get`: shows the holders and waiters of a lock.

use leasehold_cli::args::{ClientArgs, OutputArgs};
use leasehold_cli::connectivity;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, format_duration_ms, format_value, print_notice, sanitize};
use leasehold_client::{Holder, LockInfo, Waiter};
use leasehold_json::LockJson;

use super::lock_format::{loss_text, mode_text};
use super::print_result;

#[derive(Debug, clap::Args)]
pub(crate) struct GetArgs {
    /// Lock name
    name: String,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: GetArgs) -> Result<Exit, Failure> {
    let client = connectivity::connect(&args.client).await?;
    let lock = client.get(&args.name).await?;
    print_result(args.output.output, &LockJson::from(&lock), || print_table(&args.name, &lock))?;
    Ok(Exit::Ok)
}

fn print_table(name: &str, lock: &LockInfo) {
    let name = sanitize(name);
    if lock.holders.is_empty() {
        print_notice(&format!("leasehold: {name} is not held"));
    }
    if lock.delay_left_ms > 0 {
        let left = format_duration_ms(lock.delay_left_ms);
        print_notice(&format!("leasehold: {name} cannot be acquired for another {left} (lock delay)"));
    }
    if let Some(loss) = &lock.loss {
        print_notice(&format!("leasehold: {name}: {}", loss_text(loss)));
    }
    let holder = |holder: &Holder| {
        let Holder { owner, token, lease, held_ms, left_ms, metadata, actor, value, principal, .. } = holder;
        let mode = mode_text(holder.mode(), holder.permits, holder.limit);
        let (token, held, left) = (token.to_string(), format_duration_ms(*held_ms), format_duration_ms(*left_ms));
        let (metadata, actor, value) = (metadata.clone(), actor.clone(), format_value(value));
        let principal = principal.clone();
        ["holder".to_owned(), owner.clone(), mode, token, lease.clone(), held, left, metadata, value, actor, principal]
    };
    let waiter = |waiter: &Waiter| {
        let Waiter { position, owner, waited_ms, left_ms, lease, actor, metadata, converts, .. } = waiter;
        let role = format!("waiter {position}");
        let mode = mode_text(waiter.mode(), waiter.permits, waiter.limit);
        // A pending upgrade is shown with the token of its shared grant.
        let token = if *converts == 0 { String::new() } else { converts.to_string() };
        let (waited, left) = (format_duration_ms(*waited_ms), format_duration_ms(*left_ms));
        let (metadata, actor) = (metadata.clone(), actor.clone());
        [role, owner.clone(), mode, token, lease.clone(), waited, left, metadata, String::new(), actor, String::new()]
    };
    let rows = lock.holders.iter().map(holder).chain(lock.waiters.iter().map(waiter));
    let header =
        ["ROLE", "OWNER", "MODE", "TOKEN", "LEASE", "SINCE", "LEFT", "METADATA", "VALUE", "ACTOR", "PRINCIPAL"];
    output::print_compact_table(7, header, rows);
}
