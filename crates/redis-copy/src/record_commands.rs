//! `leasehold redis finish` and `open`, which change only the record.

use leasehold_command_connection::connectivity::diagnose_error;
use leasehold_command_io::exit::Failure;
use leasehold_command_io::output;

use super::args::{FinishArgs, OpenArgs};
use super::record::Record;
use super::{Side, rejected};

/// Removes and returns the record that `--lock-user` selects, or `None` if there are no records.
///
/// A name selects that user's own record, or else that of the move with the same `--lock-user`. Without a name, the
/// record of the whole namespace is selected, or else the only one.
fn take_selected(records: &mut Vec<Record>, lock_user: Option<&str>) -> Result<Option<Record>, Failure> {
    let is_only = records.len() == 1;
    let has_own = records.iter().any(|record| Some(&*record.user) == lock_user);
    let matches = |record: &Record| match (lock_user, record.lock_user()) {
        (None, _) => true,
        (Some(name), _) if has_own => record.user == name,
        (Some(name), Some(prepared)) => prepared == name,
        // No name is recorded after `open`, or in a backup from before `prepare`.
        (Some(_), None) => is_only && record.user.is_empty(),
    };
    let matching = Vec::from_iter((0..records.len()).filter(|index| matches(&records[*index])));
    match matching[..] {
        [] if records.is_empty() => Ok(None),
        [] => Err(rejected(format!(
            "the namespace has no move of the user {:?}, only of {}: check --namespace and --lock-user",
            lock_user.unwrap_or_default(),
            describe_all(records.iter())
        ))),
        // The record of the whole namespace is listed first.
        [first, _, ..] if !records[first].user.is_empty() => Err(Failure::usage(output::sanitize(&format!(
            "the namespace has moves of {}: choose one with --lock-user",
            describe_all(matching.iter().map(|index| &records[*index]))
        )))),
        [first, ..] => Ok(Some(records.remove(first))),
    }
}

/// Lists the records by the names that select them.
fn describe_all<'a>(records: impl Iterator<Item = &'a Record>) -> String {
    let describe = |record: &Record| match (&*record.user, record.lock_user()) {
        ("", None) => "all users".to_owned(),
        ("", Some(name)) => format!("all users (--lock-user {name:?})"),
        (name, _) => format!("the user {name:?}"),
    };
    Vec::from_iter(records.map(describe)).join(", ")
}

pub(super) async fn finish(args: &FinishArgs) -> Result<(), Failure> {
    let options = args.client.options();
    let namespace = &options.namespace;
    let mut records = Record::load_all(&options).await?;
    let Some(mut record) = take_selected(&mut records, args.lock_user.as_deref())? else {
        return Err(rejected(format!("namespace {namespace:?} has no move: check --namespace")));
    };
    if !record.is_serving() {
        return Err(rejected(format!(
            "namespace {namespace:?} does not serve these locks yet: complete `leasehold redis move --to cluster` first"
        )));
    }
    if let Err(error) = record.finish(&options).await {
        return Err(diagnose_error(&options, error).await);
    }
    output::print_output("the move is finished: take a new backup");
    for Record { user, .. } in records.iter().filter(|other| args.lock_user.is_none() && !other.details.is_finished) {
        output::print_notice(&output::sanitize(&format!(
            "leasehold: the move of --lock-user {user:?} is not finished"
        )));
    }
    Ok(())
}

/// Declares the cluster the owner, without access to Redis.
pub(super) async fn open(args: &OpenArgs) -> Result<(), Failure> {
    let options = args.client.options();
    let mut records = Record::load_all(&options).await?;
    // A proxy leads only to a namespace with a record, which an older backup lacks.
    if records.is_empty() {
        records.push(Record::default());
    }
    let (namespace, lock_user) = (&options.namespace, args.lock_user.as_deref());
    // Without a name, only the records that need opening are candidates.
    records.retain(|record| lock_user.is_some() || !record.is_serving());
    let selected = take_selected(&mut records, lock_user)?;
    records.retain(|record| !record.is_serving());
    let Some(mut record) = selected.filter(|record| !record.is_serving()) else {
        return Err(rejected(if records.is_empty() {
            format!("namespace {namespace:?} is not closed: check --namespace")
        } else {
            format!("namespace {namespace:?} is closed only to {}: check --lock-user", describe_all(records.iter()))
        }));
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
    output::print_notice(&format!("leasehold: namespace {namespace:?} is open to Redis clients"));
    if !records.is_empty() {
        let others = describe_all(records.iter());
        output::print_notice(&output::sanitize(&format!("leasehold: other moves keep it closed to {others}")));
    }
    Ok(())
}
