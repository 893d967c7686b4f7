//! `leasehold convert`: changes a held lock from shared to exclusive or back.

use leasehold_cli::args::{ClientArgs, OutputArgs};
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{note, printable};
use leasehold_cli::reaching;
use leasehold_cli::signals::{SETTLE_MAX, unless_signalled};
use leasehold_client::{Client, Convert, Error, LockSpec, Token};
use leasehold_proto::v1::LossReason;

use super::acquisition;
use super::locks::loss_text;
use super::waiting::Waiting;
use crate::cli::WaitArgs;

#[derive(Debug, clap::Args)]
pub(crate) struct ConvertArgs {
    /// Lock name
    name: String,
    /// Current fencing token; the conversion issues a new one
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    token: u64,
    /// Mode to convert to
    #[arg(long, value_enum)]
    to: Target,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Target {
    /// Downgrade: always immediate
    Shared,
    /// Upgrade: waits for the other shared holders, ahead of the queue
    Exclusive,
}

pub(super) async fn run(args: ConvertArgs) -> Result<Exit, Failure> {
    let ConvertArgs { name, token, to, wait, client, output } = args;
    let client = reaching::connect(&client).await?;
    let to = match to {
        Target::Shared => Convert::ToShared,
        Target::Exclusive => Convert::ToExclusive,
    };
    let locks = [LockSpec::exclusive(name.as_str())];
    // The caller is one of the holders, and is served before all waiters.
    let waiting = Waiting { client: &client, locks: &locks, owner: "", is_quiet: wait.quiet };
    let converting = async {
        match waiting.told(client.convert_raw(&name, Token(token), to, wait.wait())).await {
            Ok(acquisition) => acquisition::print(waiting, Some(token), &acquisition, output.output).await,
            Err(error) => {
                client.settle(SETTLE_MAX).await;
                Err(told(&client, &name, token, error).await)
            }
        }
    };
    // The lock may have been converted just before the signal. Then the user needs the new token.
    let last_words = async {
        let answer = client.check_token(&name, Token(token)).await;
        let loss = answer.ok().and_then(|answer| answer.loss);
        if loss.is_some_and(|loss| loss.reason() == LossReason::Converted) {
            let name = printable(&name);
            note(&format!(
                "leasehold: {name} was converted despite the interruption; to see its new token, run: \
                 leasehold get {name}"
            ));
        }
    };
    unless_signalled(&client, !wait.quiet, Box::pin(converting), last_words).await
}

/// The failure, with how the grant was lost if that is the reason.
async fn told(client: &Client, name: &str, token: u64, error: Error) -> Failure {
    let not_held = matches!(error, Error::NotHeld { .. });
    let Failure { exit, message, in_doubt } = error.into();
    // If the cluster does not answer, the first error stands.
    let lost =
        if not_held { client.check_token(name, Token(token)).await.ok().and_then(|answer| answer.loss) } else { None };
    let name = printable(name);
    match lost {
        Some(loss) => Failure::new(exit, format!("{name} is no longer held with token {token}; {}", loss_text(&loss))),
        None if not_held => Failure::new(exit, format!("{name} with token {token}: {message}")),
        None => Failure { exit, message, in_doubt },
    }
}
