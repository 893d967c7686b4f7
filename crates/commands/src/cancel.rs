//! `leasehold cancel`: removes the waiters of an owner from a queue.

use leasehold_client::{CancelWaitersResponse, cancel_waiters};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{print_notice, print_output, sanitize};
use leasehold_json::CancelJson;

use super::{diagnose, print_result};

#[derive(Debug, clap::Args)]
pub struct CancelArgs {
    /// Lock name
    name: String,
    /// Owner of the waiters, as shown by `get`
    #[arg(long, value_name = "TEXT")]
    owner: String,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: CancelArgs) -> Result<Exit, Failure> {
    let options = args.client.options();
    let CancelWaitersResponse { cancelled, denied, .. } =
        diagnose(&options, cancel_waiters(&options, &args.name, &args.owner).await).await?;
    let waiters = |count| format!("{count} waiter{} of {:?}", if count == 1 { "" } else { "s" }, args.owner);
    let name = sanitize(&args.name);
    print_result(args.output.output, &CancelJson { cancelled, denied }, || {
        if cancelled > 0 {
            print_output(&format!("cancelled {} for {name}", waiters(cancelled)));
        } else if denied == 0 {
            let (owner, namespace) = (&args.owner, sanitize(&options.namespace));
            print_notice(&format!(
                "leasehold: nothing changed: {owner:?} is not waiting for {name} in namespace {namespace}"
            ));
        }
    })?;
    if denied > 0 {
        let remedy = "use the token of that principal, or of an admin";
        let message = format!("cannot cancel {} for {name}, queued by another principal: {remedy}", waiters(denied));
        return Err(Failure::new(Exit::Rejected, message));
    }
    Ok(Exit::Ok)
}
