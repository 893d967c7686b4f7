//! The `leasehold session` subcommands.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use leasehold_client::{Error, GrantInfo, LeaseId, Renewed, SessionId, SessionInfo, TTL_DEFAULT};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::args::{OutputArgs, parse_nonzero_duration};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, Format, format_duration_ms, print_notice};
use leasehold_json::{CloseSessionJson, SessionJson, reason_name};
use serde::Serialize;

use super::lock_format::{lock_mode_text, loss_reason_text};
use super::{print_result, reason_suffix, to_millis};
use crate::args::parse_session_id;

#[derive(Debug, clap::Args)]
pub struct SessionOpenArgs {
    /// Session TTL: the session expires unless renewed within this time (default: 30s)
    #[arg(long, value_parser = parse_nonzero_duration, value_name = "DUR")]
    ttl: Option<Duration>,
    /// Owner name shown to other clients (default: user@host)
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    owner: Option<String>,
    /// Free-form text shown with the session, such as a host, a process or a note
    #[arg(long, value_name = "TEXT", default_value = "")]
    metadata: String,
    /// Session id: 32 hex digits; must be hard to guess (default: random). Retrying with the same id is safe
    #[arg(long, value_parser = parse_session_id, value_name = "ID")]
    id: Option<SessionId>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub struct KeepAliveArgs {
    /// Session id
    #[arg(value_parser = parse_session_id, value_name = "ID")]
    session: SessionId,
    /// Renew once and exit
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub struct SessionArgs {
    /// Session id
    #[arg(value_parser = parse_session_id, value_name = "ID")]
    session: SessionId,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub struct SessionLsArgs {
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The JSON output of `session open` and `session keep-alive`.
#[derive(Debug, Serialize)]
struct OpenSessionJson {
    session: String,
    ttl_ms: u64,
}

/// The JSON output of `session get` for a session that is not open.
#[derive(Debug, Serialize)]
struct SessionNotOpenJson {
    session: Option<()>,
    reason: Option<String>,
}

pub(super) async fn open(args: SessionOpenArgs) -> Result<Exit, Failure> {
    let SessionOpenArgs { ttl, owner, metadata, id, client, output } = args;
    let client = connectivity::connect(&client).await?;
    let id = id.unwrap_or_else(SessionId::random);
    let owner = owner.unwrap_or_else(|| strip_pid(&client.options().owner).to_owned());
    let opened = client.open_session(id, ttl.unwrap_or(TTL_DEFAULT), &owner, &metadata).await;
    let left = opened.map_err(|error| {
        let is_outcome_unknown = matches!(error, Error::FateUnknown { .. });
        let failure = Failure::from(error);
        // The session may have been opened. Include its id, so that the user can retry or close it.
        if is_outcome_unknown {
            Failure::new(failure.exit, format!("{} (session {id})", failure.message))
        } else {
            failure
        }
    })?;
    print_open_session(id, left, output.output)?;
    Ok(Exit::Ok)
}

/// Removes the pid from the default owner. The session outlives this process, and a retry of the same command must use
/// the same owner.
fn strip_pid(owner: &str) -> &str {
    owner.strip_suffix(&format!(":{}", std::process::id())).unwrap_or(owner)
}

fn print_open_session(id: SessionId, ttl_left: Duration, format: Format) -> Result<(), Failure> {
    let json = OpenSessionJson { session: id.to_string(), ttl_ms: to_millis(ttl_left) };
    let row = [id.to_string(), output::format_duration(ttl_left)];
    print_result(format, &json, || output::print_table(["SESSION", "TTL"], [row]))
}

pub(super) async fn keep_alive(args: KeepAliveArgs) -> Result<Exit, Failure> {
    let KeepAliveArgs { session: id, once, client, output } = args;
    let client = connectivity::connect(&client).await?;
    if once {
        return match client.renew(&LeaseId::from(id), None).await? {
            Renewed::Alive { ttl } => print_open_session(id, ttl, output.output).map(|()| Exit::Ok),
            Renewed::Ended { reason } => Err(no_session_failure(id, &reason_suffix(reason))),
        };
    }
    let session = client.attach_session(id).await?;
    print_open_session(id, session.deadline_left(), output.output)?;
    // Do not close the session on exit: another process opened it and may keep it alive.
    let loss = session.lost().await;
    Err(Failure::new(Exit::LockLost, format!("session {id} was lost: {}", loss_reason_text(&loss))))
}

fn no_session_failure(id: SessionId, reason_suffix: &str) -> Failure {
    Failure::new(Exit::Rejected, format!("session {id} is not open{reason_suffix}"))
}

pub(super) async fn close(args: SessionArgs) -> Result<Exit, Failure> {
    let SessionArgs { session: id, client, output } = args;
    let client = connectivity::connect(&client).await?;
    let response = client.close_lease(&LeaseId::from(id)).await?;
    if !response.closed {
        print_notice(&format!("leasehold: session {id} was not open"));
    }
    let json = CloseSessionJson { closed: response.closed, grants_ended: response.grants_ended };
    print_result(output.output, &json, || {
        let row = [id.to_string(), response.closed.to_string(), response.grants_ended.to_string()];
        output::print_table(["SESSION", "CLOSED", "GRANTS ENDED"], [row]);
    })?;
    Ok(Exit::Ok)
}

pub(super) async fn ls(args: SessionLsArgs) -> Result<Exit, Failure> {
    let client = connectivity::connect(&args.client).await?;
    let sessions = client.list_sessions().await?;
    if sessions.is_empty() && args.output.output == Format::Table {
        let namespace = &client.options().namespace;
        print_notice(&format!("leasehold: no sessions in namespace {namespace:?} (see --namespace)"));
    }
    let json: Vec<_> = sessions.iter().map(SessionJson::from).collect();
    print_result(args.output.output, &json, || print_table(&sessions))?;
    Ok(Exit::Ok)
}

fn print_table(sessions: &[SessionInfo]) {
    let row = |info: &SessionInfo| {
        let SessionInfo { session, owner, metadata, ttl_ms, left_ms, open_ms, grant_count, wait_count, .. } = info;
        let [ttl, left, open] = [*ttl_ms, *left_ms, *open_ms].map(format_duration_ms);
        let (locks, waits) = (grant_count.to_string(), wait_count.to_string());
        [session.clone(), owner.clone(), ttl, left, open, locks, waits, metadata.clone()]
    };
    let header = ["SESSION", "OWNER", "TTL", "LEFT", "OPEN", "LOCKS", "WAITS", "METADATA"];
    output::print_compact_table(7, header, sessions.iter().map(row));
}

pub(super) async fn get(args: SessionArgs) -> Result<Exit, Failure> {
    let SessionArgs { session: id, client, output } = args;
    let client = connectivity::connect(&client).await?;
    let response = client.get_session(id).await?;
    let Some(info) = &response.session else {
        let reason = reason_name(response.reason());
        if output.output == Format::Json {
            output::print_json(&SessionNotOpenJson { session: None, reason: reason.clone() })?;
        }
        return Err(no_session_failure(id, &reason_suffix(reason.map(|_| response.reason()))));
    };
    print_result(output.output, &SessionJson::from(info), || {
        print_table(std::slice::from_ref(info));
        if !info.grants.is_empty() {
            let grants: Vec<GrantInfo> = info.grants.iter().map(Into::into).collect();
            output::print_output("");
            let row = |grant: &GrantInfo| [grant.name.clone(), lock_mode_text(grant.mode), grant.token.to_string()];
            output::print_table(["LOCK", "MODE", "TOKEN"], grants.iter().map(row));
        }
    })?;
    Ok(Exit::Ok)
}
