//! `leasehold convert`: converts a held lock between shared and exclusive mode.

use leasehold_client::{Client, Convert, Error, LockSpec, Token};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{print_notice, sanitize};
use leasehold_command_io::signals::{CLEANUP_TIMEOUT, cancel_on_signal};
use leasehold_proto::v1::LossReason;

use super::acquisition;
use super::lock_format::loss_text;
use super::not_found::lock_hint;
use super::wait_reporter::WaitReporter;
use crate::args::WaitArgs;

#[derive(Debug, clap::Args)]
pub struct ConvertArgs {
    /// Lock name
    name: String,
    /// Current fencing token; the conversion issues a new one
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    token: u64,
    /// Mode to convert to
    #[arg(long, value_enum)]
    to: TargetMode,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum TargetMode {
    /// Downgrade: always immediate
    Shared,
    /// Upgrade: waits for the other shared holders, ahead of the queue
    Exclusive,
}

pub(super) async fn run(args: ConvertArgs) -> Result<Exit, Failure> {
    let ConvertArgs { name, token, to, wait, client, output } = args;
    let client = connectivity::connect(&client).await?;
    let to = match to {
        TargetMode::Shared => Convert::ToShared,
        TargetMode::Exclusive => Convert::ToExclusive,
    };
    let locks = [LockSpec::exclusive(name.as_str())];
    // No owner is needed to look up a queue position, because a conversion goes ahead of all waiters.
    let reporter = WaitReporter { client: &client, locks: &locks, owner: "", is_quiet: wait.quiet };
    let converting = async {
        match reporter.report_while_waiting(client.convert_raw(&name, Token(token), to, wait.wait())).await {
            Ok(acquisition) => acquisition::print(reporter, Some(token), &acquisition, output.output).await,
            Err(error) => {
                client.settle(CLEANUP_TIMEOUT).await;
                Err(explain_failure(&client, &name, token, error).await)
            }
        }
    };
    // The lock may have been converted just before the signal, in which case the user needs the new token.
    let on_interrupt = async {
        let response = client.check_token(&name, Token(token)).await;
        let loss = response.ok().and_then(|response| response.loss);
        if loss.is_some_and(|loss| loss.reason() == LossReason::Converted) {
            let name = sanitize(&name);
            print_notice(&format!(
                "leasehold: {name} was converted despite the interruption; to see its new token, run: \
                 leasehold get {name}"
            ));
        }
    };
    cancel_on_signal(&client, !wait.quiet, Box::pin(converting), on_interrupt).await
}

/// Converts `error` to a `Failure`. If the grant is no longer held, adds how it was lost.
async fn explain_failure(client: &Client, name: &str, token: u64, error: Error) -> Failure {
    if !matches!(error, Error::NotHeld { .. }) {
        return error.into();
    }
    let Failure { exit, message, .. } = error.into();
    // If this lookup fails, report only the original error.
    let lost = client.check_token(name, Token(token)).await.ok().and_then(|response| response.loss);
    let namespace = &client.options().namespace;
    let (shown, grant) = (sanitize(name), format!("with token {token} in namespace {namespace:?}"));
    match lost {
        Some(loss) => Failure::new(exit, format!("{shown} is no longer held {grant}; {}", loss_text(&loss))),
        None => Failure::new(exit, format!("{shown} {grant}: {message}{}", lock_hint(client, name).await)),
    }
}
