//! What `cluster backup` and `cluster init --from` need to know about the contents of a backup.

use std::time::Duration;

use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::{format_age_ms, sanitize};
use leasehold_consensus::Backup;
use leasehold_consensus::clock::Clock;

/// Validates the backup, and returns lines with its age and the principals that return.
pub(super) fn describe_restore(text: &str, keep_admins: &[String]) -> Result<Vec<String>, Failure> {
    let mut backup = Backup::parse(text).map_err(|error| Failure::usage(format!("--from: {error}")))?;
    let removed =
        backup.remove_admins(keep_admins).map_err(|problem| Failure::usage(format!("--keep-admin: {problem}")))?;
    let age = match Clock::system().unix_time().checked_sub(Duration::from_secs(backup.created_at_s)) {
        Some(age) => format!("{} ago", format_age_ms(age.as_secs().saturating_mul(1_000))),
        None => "ahead of this machine's clock".to_owned(),
    };
    let principals = backup.principals.iter().map(|entry| format!("{} ({})", entry.name, entry.role));
    let principals = principals.reduce(|all, principal| all + ", " + &principal).unwrap_or_else(|| "none".to_owned());
    let mut lines = vec![
        format!("the backup is of cluster {}, dated {} ({age})", backup.cluster, backup.format_created_at()),
        format!("principals that return: {}", sanitize(&principals)),
    ];
    if !removed.is_empty() {
        let names = sanitize(&removed.join(", "));
        lines.push(format!("admins that do not return: {names}. Issue new tokens with `leasehold access grant`"));
    }
    Ok(lines)
}

/// Returns the cluster of the backup `old`, unless `new` is of that cluster or of one that was restored from it.
pub(super) fn find_lost_cluster(old: &str, new: &str) -> Option<String> {
    let old = Backup::parse(old).ok()?.cluster;
    let is_continued = |new: Backup| new.clusters_to_replace().iter().any(|replaced| replaced.cluster == old);
    (!Backup::parse(new).is_ok_and(is_continued)).then(|| old.to_string())
}
