//! Acquires a lock, does some work, and releases it.
#![allow(clippy::print_stderr, reason = "an example talks to its reader")]

use leasehold_client::{Client, ClientOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect(ClientOptions::from_env()?).await?; // LEASEHOLD_ENDPOINTS, or 127.0.0.1:7400

    eprintln!("waiting for the lock"); // after a Ctrl-C, the previous run's lock takes up to 30 s to expire
    let guard = client.lock("invoices").acquire().await?; // renewed in the background from now on
    let work = async { eprintln!("working under fencing token {}", guard.token()) };
    tokio::select! {
        () = work => {}
        _loss = guard.lost() => eprintln!("the lock was lost: stopping immediately"),
    }
    if let Err(error) = guard.release().await {
        eprintln!("release failed, the lock will expire: {error}"); // the work is still done
    }
    Ok(())
}
