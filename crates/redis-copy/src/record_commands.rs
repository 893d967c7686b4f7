//! `leasehold redis finish` and `open`, which change only the record.

use leasehold_cli_support::connectivity::diagnose_error;
use leasehold_cli_support::exit::Failure;
use leasehold_cli_support::output;

use super::args::{FinishArgs, OpenArgs};
use super::record::Record;
use super::{Side, rejected};

pub(super) async fn finish(args: &FinishArgs) -> Result<(), Failure> {
    let options = args.client.options();
    let namespace = &options.namespace;
    let mut records = Record::load_all(&options).await?.unwrap_or_default();
    if let Some(user) = &args.lock_user {
        let prepared_user = |record: &Record| record.details.redis.as_ref().and_then(|redis| redis.lock_user.clone());
        let has_own = records.iter().any(|record| record.user == *user);
        records
            .retain(|record| if has_own { record.user == *user } else { prepared_user(record).as_ref() == Some(user) });
    }
    // The record of the whole namespace is listed first.
    if records.len() > 1 && !records[0].user.is_empty() {
        let users = Vec::from_iter(records.iter().map(|record| &record.user));
        return Err(Failure::usage(format!(
            "the namespace has moves of the users {users:?}: choose one with --lock-user"
        )));
    }
    let Some((record, others)) = records.split_first_mut() else {
        return Err(rejected(format!("namespace {namespace:?} has no move: check --namespace and --lock-user")));
    };
    if record.is_closed || record.owner != Some(Side::Cluster) {
        return Err(rejected(format!(
            "namespace {namespace:?} does not serve these locks yet: complete `leasehold redis move --to cluster` first"
        )));
    }
    if let Err(error) = record.finish(&options).await {
        return Err(diagnose_error(&options, error).await);
    }
    output::print_output("the move is finished: take a new backup");
    for Record { user, .. } in others.iter().filter(|other| !other.details.is_finished) {
        output::print_notice(&output::sanitize(&format!(
            "leasehold: the move of --lock-user {user:?} is not finished"
        )));
    }
    Ok(())
}

/// Declares the cluster the owner, without access to Redis.
pub(super) async fn open(args: &OpenArgs) -> Result<(), Failure> {
    let options = args.client.options();
    // A proxy leads only to a namespace with a record, which an older backup lacks.
    let or_new = |records: Vec<Record>| if records.is_empty() { vec![Record::default()] } else { records };
    let mut records = Record::load_all(&options).await?.map(or_new).unwrap_or_default();
    records.retain(|record| record.is_closed || record.owner != Some(Side::Cluster));
    records.retain(|record| args.lock_user.as_ref().is_none_or(|user| record.user == *user));
    if records.len() > 1 {
        let users = Vec::from_iter(records.iter().map(|record| &record.user));
        return Err(Failure::usage(format!(
            "the namespace is closed to the users {users:?}: choose one with --lock-user"
        )));
    }
    let Some(record) = records.first_mut() else {
        return Err(rejected(format!(
            "namespace {:?} is not closed: check --namespace and --lock-user",
            options.namespace
        )));
    };
    if !args.force {
        let check = match &record.details.redis {
            Some(redis) => format!("{redis} may be open. `leasehold redis move --to cluster` closes it first"),
            None => "a Redis may still grant these locks".to_owned(),
        };
        return Err(rejected(format!(
            "{check}: add --force once no client can lock on that Redis, and its locks have expired"
        )));
    }
    // That Redis was not closed, so a later move must be prepared again.
    record.details.redis = None;
    // The counters on Redis are unknown, so the tokens rise as far as the clock allows.
    if let Err(error) = record.store(&options, (Side::Cluster, false), u64::MAX).await {
        return Err(diagnose_error(&options, error).await);
    }
    output::print_notice(&format!("leasehold: namespace {:?} is open to Redis clients", options.namespace));
    Ok(())
}
