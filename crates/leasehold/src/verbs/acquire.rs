//! `leasehold acquire`: takes locks and prints their tokens. It does not renew them.

use leasehold_cli::args::{ClientArgs, OutputArgs};
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::reaching;
use leasehold_cli::signals::{SETTLE_MAX, unless_signalled};
use leasehold_client::Wait;

use super::acquisition;
use super::waiting::Waiting;
use crate::cli::TakeArgs;

#[derive(Debug, clap::Args)]
pub(crate) struct AcquireArgs {
    /// Lock names; multiple locks are acquired atomically (all or none)
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    #[command(flatten)]
    pub(crate) take: TakeArgs,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: AcquireArgs) -> Result<Exit, Failure> {
    let AcquireArgs { names, take, client, output } = args;
    let client = reaching::connect(&client).await?;
    let mut asking = client.raw(take.specs(&names));
    asking = match take.session {
        Some(session) => asking.session(session),
        None => asking.ttl(take.ttl()),
    };
    if let Some(actor) = &take.actor {
        asking = asking.actor(actor.as_str());
    }
    if let Some(owner) = &take.who.owner {
        asking = asking.owner(owner);
    }
    if let Some(metadata) = &take.who.metadata {
        asking = asking.metadata(metadata);
    }
    if let Some(value) = &take.who.value {
        asking = asking.value(value.as_bytes());
    }
    if let Some(delay) = take.lock_delay {
        asking = asking.lock_delay(delay);
    }
    let (locks, owner, is_quiet) = (take.specs(&names), take.who.owner.clone(), take.wait.quiet);
    let owner = owner.as_deref().unwrap_or(&client.options().owner);
    let waiting = Waiting { client: &client, locks: &locks, owner, is_quiet };
    let acquiring = async {
        let wait = take.wait.wait();
        if wait != Wait::Try {
            waiting.check_not_within().await?;
        }
        match waiting.told(asking.run(wait)).await {
            Ok(acquisition) => acquisition::print(waiting, None, &acquisition, output.output).await,
            Err(error) => {
                client.settle(SETTLE_MAX).await;
                Err(error.into())
            }
        }
    };
    // A signal withdraws the request. Otherwise a later grant would have no holder, and under a session it would stay.
    unless_signalled(&client, !is_quiet, Box::pin(acquiring), async {}).await
}
