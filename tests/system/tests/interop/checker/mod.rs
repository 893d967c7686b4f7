//! Checks the lock holds (periods from acquire to release) that the client programs in `tests/programs` report.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_testkit::third_party::Program;
use serde_json::Value;

/// One period during which a program held a lock. Times are `CLOCK_MONOTONIC` readings in nanoseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hold {
    pub(crate) worker: String,
    /// Index of the node that served the hold.
    pub(crate) node_index: u64,
    pub(crate) lock: String,
    pub(crate) owner: String,
    /// A time just after the acquire's response arrived.
    pub(crate) acquired_at: u64,
    /// The holder's owner, fencing token and metadata according to the native API, read no later than `observed_at`.
    pub(crate) observed_holder: Option<(String, u64, String)>,
    pub(crate) observed_at: u64,
    /// The acquire's send time plus the TTL. After this, another client may hold the lock.
    pub(crate) expires_at: u64,
    /// A time just before the release was sent, or `expires_at` if that is earlier.
    pub(crate) released_at: u64,
}

impl FromStr for Hold {
    type Err = anyhow::Error;

    fn from_str(line: &str) -> Result<Self> {
        let value: Value = serde_json::from_str(line)?;
        let text = |value: &Value, name: &str| Some(value.get(name)?.as_str()?.to_owned());
        let number = |name: &str| value.get(name).and_then(Value::as_u64).with_context(|| format!("it has no {name}"));
        let observed_holder = match value.get("holder") {
            None | Some(Value::Null) => None,
            Some(observed_holder) => {
                let token = text(observed_holder, "token").context("a holder has a token")?.parse()?;
                let owner = text(observed_holder, "owner").context("a holder has an owner")?;
                Some((owner, token, text(observed_holder, "metadata").unwrap_or_default()))
            }
        };
        Ok(Self {
            worker: text(&value, "worker").context("missing worker")?,
            node_index: number("node")?,
            lock: text(&value, "lock").context("missing lock")?,
            owner: text(&value, "owner").context("missing owner")?,
            acquired_at: number("entered")?,
            observed_holder,
            observed_at: number("seen")?,
            expires_at: number("until")?,
            released_at: number("left")?,
        })
    }
}

/// Stops the programs and returns the holds that they reported.
pub(crate) async fn collect_holds(programs: Vec<Program>, timeout: Duration) -> Result<Vec<Hold>> {
    let mut holds = Vec::new();
    for program in programs {
        let name = program.name().to_owned();
        for line in program.finish(timeout).await? {
            holds.push(line.parse::<Hold>().with_context(|| format!("{name} printed {line:?}"))?);
        }
    }
    Ok(holds)
}

/// Checks that holds of a lock do not overlap, match the holders reported by the native API, and have strictly
/// increasing fencing tokens. Also checks that the holds used `api` and covered every node.
pub(crate) fn check_holds(holds: &[Hold], nodes: usize, api: &str) -> Result<()> {
    let mut locks: BTreeMap<&str, Vec<&Hold>> = BTreeMap::new();
    for hold in holds {
        locks.entry(&hold.lock).or_default().push(hold);
    }
    let mut observed_count = 0;
    for holds in locks.values_mut() {
        holds.sort_by_key(|hold| hold.acquired_at);
        let mut max_token = 0;
        for (number, hold) in holds.iter().enumerate() {
            // Ignore holds whose lease had already expired when the response arrived.
            let before = holds[..number].iter().filter(|before| before.acquired_at < before.expires_at);
            if let Some(other) = before
                .filter(|_| hold.acquired_at < hold.expires_at)
                .find(|before| before.released_at > hold.acquired_at)
            {
                anyhow::bail!("two hold one lock at once:\n{other:?}\n{hold:?}");
            }
            // Skip observations that prove nothing: one made after the expiry may show a later holder, and one sent to
            // a node that was just killed is missing.
            let Some((owner, token, metadata)) =
                hold.observed_holder.as_ref().filter(|_| hold.observed_at < hold.expires_at)
            else {
                continue;
            };
            ensure!(*owner == hold.owner, "the native API reports another holder: {hold:?}");
            ensure!(*token > max_token, "token {token} was granted after {max_token}: {hold:?}");
            ensure!(metadata.split(' ').next() == Some(api), "the grant's metadata does not name its API: {hold:?}");
            max_token = *token;
            observed_count += 1;
        }
    }
    ensure!(
        observed_count * 2 > holds.len(),
        "the native API reported a holder for only {observed_count} of {} holds",
        holds.len()
    );
    let nodes_used: BTreeSet<u64> = holds.iter().map(|hold| hold.node_index).collect();
    ensure!(nodes_used.len() == nodes, "holds used only nodes {nodes_used:?} of {nodes}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_hold(acquired_at: u64, released_at: u64, token: u64) -> Hold {
        let line = format!(
            r#"{{"worker":"w","node":0,"lock":"a","owner":"o","entered":{acquired_at},"seen":{acquired_at},"until":{},"left":{released_at},
                "holder":{{"owner":"o","token":"{token}","metadata":"redis 127.0.0.1:1"}}}}"#,
            acquired_at + 100
        );
        line.parse().unwrap()
    }

    #[test]
    fn overlapping_holds_are_detected() {
        check_holds(&[sample_hold(20, 30, 2), sample_hold(10, 20, 1)], 1, "redis").unwrap();
        assert!(check_holds(&[sample_hold(20, 30, 2), sample_hold(10, 21, 1)], 1, "redis").is_err());
        // A hold in between must not mask the overlap.
        assert!(
            check_holds(&[sample_hold(10, 40, 1), sample_hold(20, 21, 2), sample_hold(30, 31, 3)], 1, "redis").is_err()
        );
    }

    #[test]
    fn non_increasing_tokens_are_detected() {
        assert!(check_holds(&[sample_hold(10, 20, 2), sample_hold(30, 40, 2)], 1, "redis").is_err());
        assert!(check_holds(&[sample_hold(10, 20, 2), sample_hold(30, 40, 1)], 1, "redis").is_err());
    }

    #[test]
    fn wrong_holder_wrong_api_and_unused_node_are_detected() {
        let check_with_holder = |observed_holder: Option<(&str, &str)>| {
            let observed_holder = observed_holder.map(|(owner, metadata)| (owner.to_owned(), 1, metadata.to_owned()));
            check_holds(&[Hold { observed_holder, ..sample_hold(10, 20, 1) }], 1, "redis")
        };
        check_with_holder(Some(("o", "redis x"))).unwrap();
        assert!(check_with_holder(Some(("p", "redis x"))).is_err());
        assert!(check_with_holder(Some(("o", "dapr-grpc"))).is_err());
        assert!(check_with_holder(None).is_err());
        assert!(check_holds(&[sample_hold(10, 20, 1)], 2, "redis").is_err(), "one node was never used");
    }
}
