//! `leasehold cluster init`: forms or restores a cluster from nodes that are all empty.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_client::clock::Clock;
use leasehold_client::{
    ClientOptions, DetailedError, EndpointErrorKind, InitResponse, RestoreRequest, cluster_status,
    init_cluster_detailed,
};
use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_connection::connectivity::diagnose_error;
use leasehold_command_io::args::{OutputArgs, parse_duration};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output;
use leasehold_platform::settings::{decode_text, display_path, read_limited};
use serde::Serialize;

use super::health::POLL_INTERVAL;
use crate::{BackupReader, print_result};

pub(crate) const HELP: &str = "All nodes must be running and empty, and have the same `peers`. Beyond loopback, even a \
     single node needs that setting. To replace a lost cluster, use --from, because \
     clients may still act on its locks. Run the command without --from or --without-backup only for a cluster that has \
     never served. It needs the cluster secret if there is one, waits up to --timeout (here 30s by default) for the \
     nodes, and can be repeated.\n\n\
     Exit code: 0 if the cluster was formed, or already exists; 64 if the backup is invalid; 65 if `peers` is missing or \
     differs, or if a restore finds a node of the backup's cluster, anything at its addresses that cannot be identified, \
     or a node with other data; 69 if a node is unreachable.";

/// How long to wait for nodes that are still starting, unless `--timeout` is set.
const WAIT_DEFAULT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub struct InitArgs {
    /// Restore a lost cluster from this `cluster backup` file, or from standard input with `-`
    #[arg(long, value_name = "BACKUP", group = "restore")]
    from: Option<PathBuf>,
    /// Replace a lost cluster that has no backup. Limits and principals are reset
    #[arg(long, group = "restore")]
    without_backup: bool,
    /// Restore this admin's tokens too; can be repeated (default: no admin returns)
    #[arg(long, value_name = "NAME", requires = "from", conflicts_with = "without_backup")]
    keep_admin: Vec<String>,
    /// Grant no locks for this long after a restore (default: the maximum TTL in the backup, or else the default one)
    #[arg(long, value_name = "DUR", value_parser = parse_duration, requires = "restore")]
    grace_period: Option<Duration>,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Serialize)]
struct InitJson<'a> {
    cluster_id: &'a str,
    changed: bool,
    restored: bool,
    rehearsal: bool,
}

pub(crate) async fn run(args: InitArgs, backups: BackupReader) -> Result<Exit, Failure> {
    let backup = args.from.as_deref().map(read_backup).transpose()?;
    if let Some(backup) = &backup {
        for line in (backups.describe_restore)(backup, &args.keep_admin)? {
            output::print_notice(&format!("leasehold: {line}"));
        }
    }
    let is_restore = backup.is_some() || args.without_backup;
    let restore = RestoreRequest { backup, keep_admins: args.keep_admin, grace_period: args.grace_period };
    let InitResponse { cluster_id, changed, restored, rehearsal } =
        send_until_available(&args.connection, is_restore.then_some(&restore)).await?;
    let text = match (changed, restored, rehearsal) {
        (false, ..) => format!("cluster {cluster_id} already exists: nothing was changed"),
        (true, false, _) => format!("formed cluster {cluster_id}"),
        (true, true, false) => format!("restored the cluster as {cluster_id}"),
        (true, true, true) => format!("started a rehearsal as cluster {cluster_id}"),
    };
    let json = InitJson { cluster_id: &cluster_id, changed, restored, rehearsal };
    print_result(args.output.output, &json, || {
        output::print_output(&text);
        if changed && restored {
            output::print_notice(
                "leasehold: it grants no locks during its grace period: see `leasehold cluster status`",
            );
        }
    })?;
    Ok(Exit::Ok)
}

async fn send_until_available(
    connection: &ConnectionArgs,
    restore: Option<&RestoreRequest>,
) -> Result<InitResponse, Failure> {
    let options = connection.client_options();
    let wait = connection.explicit_timeout().unwrap_or(WAIT_DEFAULT);
    let clock = Clock::system();
    let start = clock.now();
    let mut is_first_failure = true;
    loop {
        let detailed = match init_cluster_detailed(&options, restore).await {
            Ok(response) => return Ok(response),
            Err(detailed) => detailed,
        };
        let misconfigured = detailed.endpoints_with(EndpointErrorKind::Misconfigured);
        let is_permanent = misconfigured.len() == options.endpoints.len();
        let failure = Box::pin(explain_failure(&options, restore, detailed)).await;
        if failure.exit != Exit::Unavailable || is_permanent || clock.now().since(start) >= wait {
            return Err(failure);
        }
        if std::mem::take(&mut is_first_failure) {
            output::print_notice(&format!("leasehold: retrying: {}", failure.message));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A node that restores a backup waits some seconds for each old node that is frozen, or whose host is down. If the call
/// times out meanwhile, the client's error suggests that the new node is stopped. A status call shows whether it is.
async fn explain_failure(
    options: &ClientOptions,
    restore: Option<&RestoreRequest>,
    detailed: DetailedError,
) -> Failure {
    let has_backup = restore.is_some_and(|restore| restore.backup.is_some());
    let timed_out = detailed.endpoints_with(EndpointErrorKind::NoResponse);
    if has_backup && !timed_out.is_empty() {
        let probe = ClientOptions { endpoints: timed_out, ..options.clone() };
        if let Ok(status) = cluster_status(&probe).await {
            return Failure::unavailable(format!(
                "node {} is running, but has not finished the restore within {:?}: it first checks that the nodes in the \
                 backup have stopped, which takes longer if one is frozen or its host is down. Repeat the command with a \
                 longer --timeout",
                status.node_id, options.call_timeout
            ));
        }
    }
    diagnose_error(options, detailed.error).await
}

fn read_backup(path: &Path) -> Result<String, Failure> {
    let is_stdin = path == Path::new("-");
    let name = if is_stdin { "standard input".to_owned() } else { display_path(path).to_string() };
    let invalid = |problem: String| Failure::usage(format!("--from: {name}: {problem}"));
    let bytes = if is_stdin { read_limited(io::stdin()) } else { File::open(path).and_then(read_limited) };
    let bytes = bytes.map_err(|error| invalid(error.to_string()))?;
    if is_stdin && bytes.is_empty() {
        return Err(invalid("empty: with `kubectl exec` or `docker exec`, pass -i".to_owned()));
    }
    decode_text(&bytes).map_err(|error| invalid(error.to_string()))
}
