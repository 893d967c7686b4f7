//! `leasehold release`: releases locks by name and fencing token.

use leasehold_client::{Client, LossReason, ReleasedLock, Token};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, Format, print_notice, sanitize};
use leasehold_json::reason_name;
use serde::Serialize;

use super::not_found::not_held_text;
use super::{invalid_token_failure, reason_suffix};

#[derive(Debug, clap::Args)]
pub struct ReleaseArgs {
    /// Lock name and its fencing token, as printed by acquire; repeat the pair for several locks
    #[arg(required = true, num_args = 2.., value_names = ["NAME", "TOKEN"])]
    locks: Vec<String>,
    /// Release nothing if any of the listed locks is no longer held
    #[arg(long)]
    all_or_nothing: bool,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The JSON output for a single lock.
#[derive(Debug, Serialize)]
struct SingleReleaseJson {
    released: bool,
    reason: Option<String>,
}

/// An element of the JSON array that is printed for several locks.
#[derive(Debug, Serialize)]
struct ReleasedLockJson<'a> {
    name: &'a str,
    token: String,
    released: bool,
    reason: Option<String>,
    still_held: bool,
}

impl<'a> From<&'a ReleasedLock> for ReleasedLockJson<'a> {
    fn from(lock: &'a ReleasedLock) -> Self {
        let ReleasedLock { name, token, released, reason, still_held, .. } = lock;
        let reason = reason.and_then(reason_name);
        Self { name, token: token.to_string(), released: *released, reason, still_held: *still_held }
    }
}

pub(super) async fn run(args: ReleaseArgs) -> Result<Exit, Failure> {
    let locks = parse_lock_pairs(&args.locks)?;
    let client = connectivity::connect(&args.client).await?;
    let results = client.release_all(&locks, args.all_or_nothing).await?;
    for lock in results.iter().filter(|lock| !lock.released) {
        let (name, token) = (sanitize(&lock.name), lock.token);
        print_notice(&match lock.still_held {
            true => format!(
                "leasehold: {name} is still held with token {token}: nothing was released because another listed \
                 lock is no longer held"
            ),
            false => format!(
                "leasehold: {}",
                not_held_text(&client, &lock.name, Some(token.0), &reason_suffix(lock.reason)).await
            ),
        });
    }
    explain_reservations(&client, &results).await;
    match (args.output.output, results.as_slice()) {
        (Format::Json, [lock]) => {
            let reason = lock.reason.and_then(reason_name);
            output::print_json(&SingleReleaseJson { released: lock.released, reason })?;
        }
        (Format::Json, locks) => {
            output::print_json(&locks.iter().map(ReleasedLockJson::from).collect::<Vec<_>>())?;
        }
        (Format::Table, locks) => {
            let row = |lock: &ReleasedLock| {
                let reason = lock.reason.and_then(reason_name).unwrap_or_default();
                [lock.name.clone(), lock.released.to_string(), reason]
            };
            output::print_table(["LOCK", "RELEASED", "REASON"], locks.iter().map(row));
        }
    }
    Ok(if results.iter().all(is_released) { Exit::Ok } else { Exit::LockLost })
}

/// Returns whether this release or an earlier one has ended the grant. A grant whose end is no longer on record may
/// have expired, so it counts as lost.
fn is_released(lock: &ReleasedLock) -> bool {
    lock.released || lock.reason == Some(LossReason::Released)
}

/// Points to `force-release` for each token that belongs to a reservation. A failed read only omits the hints.
async fn explain_reservations(client: &Client, results: &[ReleasedLock]) {
    for ReleasedLock { name, token, .. } in results.iter().filter(|lock| !lock.released && !lock.still_held) {
        let Ok(lock) = client.get(name).await else { return };
        if lock.reservations.iter().any(|reservation| reservation.token == token.0) {
            print_notice(&format!(
                "leasehold: {} is reserved until its minimum hold ends: to end the reservation now, use `leasehold \
                 force-release` with token {token}",
                sanitize(name)
            ));
        }
    }
}

/// Parses the arguments as `NAME TOKEN` pairs.
fn parse_lock_pairs(args: &[String]) -> Result<Vec<(String, Token)>, Failure> {
    let pair = |pair: &[String]| match pair {
        [name, token] => Ok((name.clone(), Token(token.parse().map_err(|_| invalid_token_failure(token))?))),
        unpaired => Err(Failure::usage(format!(
            "TOKEN: missing for {:?}; specify NAME TOKEN for each lock",
            unpaired.join(" ")
        ))),
    };
    args.chunks(2).map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_parse_as_name_and_token_pairs() {
        let words = |words: &[&str]| parse_lock_pairs(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>());
        assert_eq!(words(&["a", "1", "b", "2"]).unwrap(), [("a".to_owned(), Token(1)), ("b".to_owned(), Token(2))]);
        assert!(words(&["a", "1", "b"]).unwrap_err().message.contains("missing for \"b\""));
        assert!(words(&["a", "b"]).unwrap_err().message.contains("\"b\" is not a number"));
    }
}
