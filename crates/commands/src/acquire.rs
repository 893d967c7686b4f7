//! `leasehold acquire`: acquires locks and prints their tokens. It does not renew them.

use leasehold_client::Wait;
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::signals::{CLEANUP_TIMEOUT, cancel_on_signal};

use super::acquisition;
use super::wait_reporter::WaitReporter;
use crate::args::LockRequestArgs;

#[derive(Debug, clap::Args)]
pub struct AcquireArgs {
    /// Lock names; multiple locks are acquired atomically (all or none)
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    pub(crate) request: LockRequestArgs,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: AcquireArgs) -> Result<Exit, Failure> {
    let AcquireArgs { names, request: request_args, client, output } = args;
    let client = connectivity::connect(&client).await?;
    let mut request = client.raw(request_args.lock_specs(&names)).priority(request_args.queue.priority);
    request = match request_args.session {
        Some(session) => request.session(session),
        None => request.ttl(request_args.ttl()),
    };
    if let Some(actor) = &request_args.actor {
        request = request.actor(actor.as_str());
    }
    if let Some(owner) = &request_args.holder.owner {
        request = request.owner(owner);
    }
    if let Some(metadata) = &request_args.holder.metadata {
        request = request.metadata(metadata);
    }
    if let Some(value) = &request_args.holder.value {
        request = request.value(value.as_bytes());
    }
    if let Some(delay) = request_args.lock_delay {
        request = request.lock_delay(delay);
    }
    if let Some(min_hold) = request_args.min_hold {
        request = request.min_hold(min_hold);
    }
    let (locks, is_quiet) = (request_args.lock_specs(&names), request_args.wait.quiet);
    let owner = request_args.holder.owner.as_deref().unwrap_or(&client.options().owner);
    let reporter = WaitReporter { client: &client, locks: &locks, owner, is_quiet };
    let acquiring = async {
        let wait = request_args.wait.wait();
        if wait != Wait::Try {
            reporter.check_not_held_by_parent().await?;
        }
        match reporter.report_while_waiting(request.run(wait)).await {
            Ok(acquisition) => acquisition::print(reporter, None, &acquisition, output.output).await,
            Err(error) => {
                client.settle(CLEANUP_TIMEOUT).await;
                Err(error.into())
            }
        }
    };
    // A signal cancels the request. Otherwise the lock could be granted after this process has exited, and under a
    // session it would stay held for as long as the session lives.
    cancel_on_signal(&client, !is_quiet, Box::pin(acquiring), async {}).await
}
