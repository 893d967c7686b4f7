//! `leasehold access …`: who may use the cluster, and what for.

mod locks;
mod require;
mod text;

use leasehold_cli::args::{OutputArgs, ReachArgs};
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, Format, data, note, printable, span_ms};
use leasehold_cli::reaching;
use leasehold_client::{
    AccessChange, AccessEntry, AccessRole, ClientOptions, DropOldAccess, GrantAccess, ListAccessResponse, RevokeAccess,
    RotateAccess,
};
use leasehold_json::short_name;
use leasehold_platform::token::AccessToken;
use serde::Serialize;

pub(crate) use self::locks::AccessLocksArgs;
pub(super) use self::locks::run as locks;
pub(crate) use self::require::RequireArgs;
pub(super) use self::require::run as require;
use self::text::{Patterns, Role, choice};

#[derive(Debug, clap::Args)]
pub(crate) struct GrantArgs {
    /// Principal (user or service) to issue the token to
    #[arg(value_parser = text::name)]
    name: String,
    /// Namespaces the token can access, comma-separated: a name, a prefix ('billing*'), or all ('*')
    // Remarks on the namespace of other verbs do not belong here, so the id is another one.
    #[arg(id = "patterns", long = "namespace", required = true, value_name = "PATTERN", value_parser = text::patterns)]
    namespaces: Vec<Patterns>,
    /// Role to grant in the selected namespaces
    #[arg(long, default_value = "use", ignore_case = true, value_parser = choice::<Role>())]
    role: Role,
    #[command(flatten)]
    reach: ReachArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct AccessLsArgs {
    #[command(flatten)]
    reach: ReachArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RevokeArgs {
    /// Principal whose tokens to revoke, as shown by `access ls`
    #[arg(value_parser = text::name)]
    name: String,
    #[command(flatten)]
    reach: ReachArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RotateArgs {
    /// Principal whose token to rotate, as shown by `access ls`
    #[arg(value_parser = text::name)]
    name: String,
    /// Revoke the previous token, once the new one is in use everywhere
    #[arg(long)]
    finish: bool,
    #[command(flatten)]
    reach: ReachArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// What `-o json` prints for a new token.
#[derive(Debug, Serialize)]
struct TokenJson<'a> {
    name: &'a str,
    token: &'a str,
}

/// What `access ls -o json` prints.
#[derive(Debug, Serialize)]
struct AccessJson<'a> {
    /// Whether callers without a token are refused.
    required: bool,
    callers: Vec<CallerJson<'a>>,
}

#[derive(Debug, Serialize)]
struct CallerJson<'a> {
    name: &'a str,
    role: String,
    namespaces: &'a [String],
    /// 2 during a rotation; 0 for a password that was revoked.
    tokens: u32,
    /// Whether it is a password of a node's config file.
    configured: bool,
    age_ms: u64,
}

impl<'a> From<&'a AccessEntry> for CallerJson<'a> {
    fn from(entry: &'a AccessEntry) -> Self {
        let AccessEntry { name, namespaces, tokens, configured, age_ms, .. } = entry;
        Self { name, role: role_name(entry), namespaces, tokens: *tokens, configured: *configured, age_ms: *age_ms }
    }
}

/// What `-o json` prints after a change without a new token.
#[derive(Debug, Serialize)]
struct RevokedJson<'a> {
    revoked: &'a str,
}

pub(super) async fn grant(args: GrantArgs) -> Result<Exit, Failure> {
    let (options, token) = (args.reach.options(), AccessToken::generate());
    let (name, role) = (args.name, AccessRole::from(args.role).into());
    let namespaces = args.namespaces.into_iter().flat_map(|Patterns(patterns)| patterns).collect();
    let grant = GrantAccess { name: name.clone(), token_sha256: token.sha256().to_vec(), role, namespaces };
    change_token(&options, AccessChange::Grant(grant), &name).await?;
    hand_out(&token, &name, args.output.output)
}

pub(super) async fn ls(args: AccessLsArgs) -> Result<Exit, Failure> {
    let ListAccessResponse { entries, required, .. } = known(&args.reach.options()).await?;
    match args.output.output {
        Format::Json => {
            output::json(&AccessJson { required, callers: entries.iter().map(CallerJson::from).collect() })?;
        }
        Format::Table => {
            output::table(["NAME", "ROLE", "NAMESPACES", "CREDENTIAL", "AGE"], entries.iter().map(row));
            note(if required {
                "leasehold: authentication is required: anonymous clients are rejected"
            } else {
                "leasehold: authentication is optional: anonymous clients have full access until you run `leasehold access require on`"
            });
        }
    }
    Ok(Exit::Ok)
}

pub(super) async fn revoke(args: RevokeArgs) -> Result<Exit, Failure> {
    let options = args.reach.options();
    let name = text::find(&known(&options).await?.entries, &args.name)?;
    change(&options, AccessChange::Revoke(RevokeAccess { name: name.clone() })).await?;
    match args.output.output {
        Format::Json => {
            output::json(&RevokedJson { revoked: &name })?;
        }
        Format::Table => {
            output::table(["REVOKED"], [[name]]);
            note(
                "leasehold: the principal's locks stay held until their leases expire; to release one now, use \
                 `leasehold force-release`",
            );
        }
    }
    Ok(Exit::Ok)
}

pub(super) async fn rotate(args: RotateArgs) -> Result<Exit, Failure> {
    let options = args.reach.options();
    let name = text::find(&known(&options).await?.entries, &args.name)?;
    if !args.finish {
        let token = AccessToken::generate();
        let rotate = RotateAccess { name: name.clone(), token_sha256: token.sha256().to_vec() };
        change_token(&options, AccessChange::Rotate(rotate), &name).await?;
        let shown = printable(&name);
        note(&format!(
            "leasehold: the previous token stays valid until you run `leasehold access rotate {shown} --finish`"
        ));
        return hand_out(&token, &name, args.output.output);
    }
    let entry = change(&options, AccessChange::DropOld(DropOldAccess { name })).await?.unwrap_or_default();
    match args.output.output {
        Format::Json => {
            output::json(&CallerJson::from(&entry))?;
        }
        Format::Table => output::table(["NAME", "CREDENTIAL"], [[entry.name.clone(), proof(&entry)]]),
    }
    Ok(Exit::Ok)
}

/// Prints a new token alone, so that it can go into a file.
fn hand_out(token: &AccessToken, name: &str, format: Format) -> Result<Exit, Failure> {
    match format {
        Format::Json => {
            output::json(&TokenJson { name, token: token.text() })?;
        }
        Format::Table => {
            data(token.text());
            let name = printable(name);
            note(&format!(
                "leasehold: this token is shown only once. Store it in a file that only {name} can read, and set \
                 LEASEHOLD_TOKEN_FILE to its path"
            ));
        }
    }
    Ok(Exit::Ok)
}

async fn known(options: &ClientOptions) -> Result<ListAccessResponse, Failure> {
    match leasehold_client::access(options).await {
        Ok(known) => Ok(known),
        Err(error) => Err(reaching::unreached(options, error).await),
    }
}

async fn change(options: &ClientOptions, change: AccessChange) -> Result<Option<AccessEntry>, Failure> {
    match leasehold_client::change_access(options, change).await {
        Ok(entry) => Ok(entry),
        Err(error) => Err(reaching::unreached(options, error).await),
    }
}

/// Does the same with a token that nobody has seen yet.
async fn change_token(options: &ClientOptions, token: AccessChange, name: &str) -> Result<(), Failure> {
    let changed = change(options, token).await;
    if changed.as_ref().is_err_and(|failure| failure.in_doubt) {
        let name = printable(name);
        note(&format!(
            "leasehold: if `leasehold access ls` shows a new token for {name}, it was issued but cannot be retrieved: \
             revoke {name} and start over"
        ));
    }
    changed.map(drop)
}

fn role_name(entry: &AccessEntry) -> String {
    short_name(entry.role().as_str_name(), "ACCESS_ROLE_")
}

/// How a caller shows who it is.
fn proof(entry: &AccessEntry) -> String {
    match (entry.configured, entry.tokens) {
        (true, 0) => "revoked password".to_owned(),
        (true, _) => "password".to_owned(),
        (false, 1) => "token".to_owned(),
        (false, tokens) => format!("{tokens} tokens"),
    }
}

fn row(entry: &AccessEntry) -> [String; 5] {
    let age = span_ms(entry.age_ms / 1_000 * 1_000);
    [entry.name.clone(), role_name(entry), entry.namespaces.join(","), proof(entry), age]
}
