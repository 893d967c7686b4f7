//! `leasehold access …`: manages principals, their roles and their access tokens.

mod client_dir;
mod client_settings;
mod grant;
mod locks;
mod parse;
mod require;

use leasehold_client::{
    AccessChange, AccessEntry, ClientOptions, DropOldAccess, ListAccessResponse, RevokeAccess, RotateAccess,
};
use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, Format, print_notice, print_output, sanitize, shell_quote};
use leasehold_json::strip_enum_prefix;
use leasehold_platform::token::AccessToken;
use serde::Serialize;

pub(crate) use self::grant::GrantArgs;
pub(super) use self::grant::run as grant;
pub(crate) use self::locks::AccessLocksArgs;
pub(super) use self::locks::run as locks;
pub(crate) use self::require::RequireArgs;
pub(super) use self::require::run as require;
use super::{diagnose, print_result};

#[derive(Debug, clap::Args)]
pub struct AccessLsArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub struct RevokeArgs {
    /// Principal whose tokens to revoke, as shown by `access ls`
    #[arg(value_parser = parse::parse_principal)]
    name: String,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub struct RotateArgs {
    /// Principal whose token to rotate, as shown by `access ls`
    #[arg(value_parser = parse::parse_principal)]
    name: String,
    /// Revoke the previous token, once the new one is in use everywhere
    #[arg(long, conflicts_with = "new_token")]
    finish: bool,
    #[command(flatten)]
    token: grant::TokenArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The JSON output for a new token.
#[derive(Debug, Serialize)]
struct TokenJson<'a> {
    name: &'a str,
    token: &'a str,
}

/// The JSON output of `access ls`.
#[derive(Debug, Serialize)]
struct AccessJson<'a> {
    /// Whether anonymous clients are rejected.
    required: bool,
    #[serde(rename = "callers")]
    principals: Vec<PrincipalJson<'a>>,
}

#[derive(Debug, Serialize)]
struct PrincipalJson<'a> {
    name: &'a str,
    role: String,
    namespaces: &'a [String],
    /// The number of valid tokens: 2 during a rotation, and 0 for a revoked password.
    #[serde(rename = "tokens")]
    token_count: u32,
    /// Whether the credential is a password from a node's config file.
    #[serde(rename = "configured")]
    is_password: bool,
    age_ms: u64,
}

impl<'a> From<&'a AccessEntry> for PrincipalJson<'a> {
    fn from(entry: &'a AccessEntry) -> Self {
        let AccessEntry { name, namespaces, tokens, configured, age_ms, .. } = entry;
        Self {
            name,
            role: role_name(entry),
            namespaces,
            token_count: *tokens,
            is_password: *configured,
            age_ms: *age_ms,
        }
    }
}

/// The JSON output of `access revoke`.
#[derive(Debug, Serialize)]
struct RevokeJson<'a> {
    #[serde(rename = "revoked")]
    principal: &'a str,
}

pub(super) async fn ls(args: AccessLsArgs) -> Result<Exit, Failure> {
    let ListAccessResponse { entries, required, .. } = list_access(&args.connection.client_options()).await?;
    let json = AccessJson { required, principals: entries.iter().map(PrincipalJson::from).collect() };
    print_result(args.output.output, &json, || {
        output::print_table(["NAME", "ROLE", "NAMESPACES", "CREDENTIAL"], entries.iter().map(principal_row));
        changed_password_notices(&entries).for_each(|notice| print_notice(&notice));
        print_notice(if required {
            "leasehold: authentication is required: anonymous clients are rejected"
        } else {
            "leasehold: authentication is optional: anonymous clients can read and acquire any lock until you run `leasehold access require on`"
        });
    })?;
    Ok(Exit::Ok)
}

pub(super) async fn revoke(args: RevokeArgs) -> Result<Exit, Failure> {
    let options = args.connection.client_options();
    let found = parse::find_principal(&list_access(&options).await?.entries, &args.name);
    // Revoke an unknown name too, because that outdates a grant that the network has delayed (M135).
    let revoked = change_access(&options, AccessChange::Revoke(RevokeAccess { name: args.name })).await;
    let name = match (found, revoked) {
        (Err(unknown), Err(failure)) if failure.exit == Exit::Rejected => return Err(unknown),
        (_, Err(failure)) => return Err(failure),
        (found, Ok(_)) => found?,
    };
    print_result(args.output.output, &RevokeJson { principal: &name }, || {
        output::print_table(["REVOKED"], [[name.clone()]]);
        print_notice(
            "leasehold: the principal's locks stay held until their leases expire; to release one now, use \
                 `leasehold force-release`",
        );
    })?;
    Ok(Exit::Ok)
}

pub(super) async fn rotate(args: RotateArgs) -> Result<Exit, Failure> {
    let options = args.connection.client_options();
    let entries = list_access(&options).await?.entries;
    let name = parse::find_principal(&entries, &args.name)?;
    if !args.finish {
        let entry = entries.into_iter().find(|entry| entry.name == name).unwrap_or_default();
        let rotate = |token_sha256| AccessChange::Rotate(RotateAccess { name: name.clone(), token_sha256 });
        let mut issued = args.token.issue(&name, &entry.namespaces, &args.connection, args.output.output, rotate).await;
        if let (Err(Failure { message, .. }), 2) = (&mut issued, entry.tokens) {
            message.push_str("\n`--finish` locks out each client that does not have the newer token yet");
        }
        return issued;
    }
    let entry = change_access(&options, AccessChange::DropOld(DropOldAccess { name })).await?.unwrap_or_default();
    let row = [entry.name.clone(), credential_text(&entry)];
    print_result(args.output.output, &PrincipalJson::from(&entry), || {
        output::print_table(["NAME", "CREDENTIAL"], [row])
    })?;
    Ok(Exit::Ok)
}

/// Prints a new token. In table format, stdout gets only the token, so that it can be redirected to a file.
fn print_token(token: &AccessToken, name: &str, format: Format) -> Result<Exit, Failure> {
    print_result(format, &TokenJson { name, token: token.text() }, || {
        print_output(token.text());
        let name = sanitize(name);
        print_notice(&format!(
            "leasehold: this token is shown only once. Store it in a file that only {name} can read, and set \
                 LEASEHOLD_TOKEN_FILE to its path"
        ));
    })?;
    Ok(Exit::Ok)
}

async fn list_access(options: &ClientOptions) -> Result<ListAccessResponse, Failure> {
    diagnose(options, leasehold_client::access(options).await).await
}

async fn change_access(options: &ClientOptions, change: AccessChange) -> Result<Option<AccessEntry>, Failure> {
    diagnose(options, leasehold_client::change_access(options, change).await).await
}

/// Like `change_access`, for a change that adds a token. If the outcome is unknown, warns that the token may have been
/// issued but cannot be retrieved.
async fn register_token(options: &ClientOptions, token_change: AccessChange, name: &str) -> Result<(), Failure> {
    let changed = change_access(options, token_change).await;
    if changed.as_ref().is_err_and(|failure| failure.outcome_unknown) {
        let name = sanitize(name);
        print_notice(&format!(
            "leasehold: if `leasehold access ls` shows a new token for {name}, it was issued but cannot be retrieved: \
             revoke {name} and start over"
        ));
    }
    changed.map(drop)
}

/// A password that was removed from the config files stays registered, because a node that is down may still have it.
fn changed_password_notices(entries: &[AccessEntry]) -> impl Iterator<Item = String> {
    let passwords = || entries.iter().filter(|entry| entry.configured && entry.tokens > 0);
    let account = |entry: &AccessEntry| entry.name.rsplit_once('#').map(|(account, _)| account.to_owned());
    let is_superseded =
        move |old: &&AccessEntry| passwords().any(|new| account(new) == account(old) && new.age_ms < old.age_ms);
    passwords().filter(is_superseded).map(|old| {
        let name = shell_quote(&sanitize(&old.name));
        format!("leasehold: this user has a newer password: if no config file has the old one, run `leasehold access revoke {name}`")
    })
}

fn role_name(entry: &AccessEntry) -> String {
    strip_enum_prefix(entry.role().as_str_name(), "ACCESS_ROLE_")
}

fn credential_text(entry: &AccessEntry) -> String {
    match (entry.configured, entry.tokens) {
        (true, 0) => "revoked password".to_owned(),
        (true, _) => "password".to_owned(),
        (false, 1) => "token".to_owned(),
        (false, tokens) => format!("{tokens} tokens"),
    }
}

fn principal_row(entry: &AccessEntry) -> [String; 4] {
    [entry.name.clone(), role_name(entry), entry.namespaces.join(","), credential_text(entry)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_live_password_with_a_successor_is_pointed_out() {
        let entries = [("app#1", 1, 900), ("app#2", 0, 800), ("app#3", 1, 700), ("other#1", 1, 999)];
        let entries = entries.map(|(name, tokens, age_ms)| AccessEntry {
            name: name.to_owned(),
            configured: true,
            tokens,
            age_ms,
            ..AccessEntry::default()
        });
        let notices: Vec<_> = changed_password_notices(&entries).collect();
        assert!(matches!(&notices[..], [notice] if notice.contains("revoke 'app#1'")), "{notices:?}");
    }
}
