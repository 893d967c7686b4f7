//! Three candidates take turns as leader. Each publishes a value and resigns, while an observer watches.
//!
//! Run it against `leasehold dev` or any cluster:
//! `LEASEHOLD_ENDPOINTS=a:7400,b:7400 cargo run -p leasehold-client --example election`
#![allow(clippy::print_stdout, reason = "an example talks to its reader")]

use std::time::Duration;

use leasehold_client::{Client, ClientOptions, Error, Token};
use tokio::sync::watch;

/// The latest token and version that the observer has seen.
type TokenAndVersion = Option<(Token, u64)>;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let options = ClientOptions::from_env()?;
    let observer = Client::connect(options.clone()).await?;
    let mut leaders = observer.election("example/office").observe();
    let (observed_tx, observed_rx) = watch::channel(TokenAndVersion::None);

    // Each candidate has its own client, and therefore its own session, as if it were a separate process.
    let run = |name: &'static str| tokio::spawn(run_candidate(name, options.clone(), observed_rx.clone()));
    let candidates = ["anna", "ben", "carla"].map(run);

    let mut goodbyes = 0;
    while goodbyes < candidates.len() {
        let leader = leaders.next().await.ok_or(Error::Closed)??;
        let value = String::from_utf8_lossy(&leader.value);
        println!("token {}: {} says \"{value}\"", leader.token, leader.owner);
        goodbyes += usize::from(value == "goodbye");
        let before = observed_tx.send_replace(Some((leader.token, leader.version)));
        if before > Some((leader.token, leader.version)) {
            return Err("an older leader was reported after a newer one".into());
        }
    }
    for candidate in candidates {
        candidate.await??;
    }
    println!("leader after all have resigned: {:?}", observer.election("example/office").leader().await?);
    Ok(())
}

async fn run_candidate(
    name: &str,
    options: ClientOptions,
    mut observed_rx: watch::Receiver<TokenAndVersion>,
) -> Result<(), Error> {
    let client = Client::connect(ClientOptions { owner: name.to_owned(), ..options }).await?;
    let mut leadership = client.election("example/office").campaign("hello").await?;
    leadership.proclaim("goodbye").await?;
    // A real leader would work here until `leadership.lost()` resolves. This example waits until the observer has seen
    // the new value.
    let goodbye = Some((leadership.token(), leadership.version()));
    let wait_result = observed_rx.wait_for(|observed| *observed >= goodbye).await;
    drop(wait_result);
    leadership.resign().await?;
    client.shutdown(Duration::from_secs(5)).await;
    Ok(())
}
