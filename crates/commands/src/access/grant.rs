//! `leasehold access grant`: registers a principal with a new or existing access token.

use std::path::{Path, PathBuf};

use leasehold_client::{AccessChange, AccessRole, ClientOptions, Error, GrantAccess, passwordless_namespaces};
use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{Format, print_notice, sanitize, shell_quote};
use leasehold_command_io::private_file;
use leasehold_platform::settings::{self, display_path};
use leasehold_platform::token::AccessToken;
use serde_json::json;

use super::client_settings::ClientSettings;
use super::parse::{self, NamespacePatterns, Role, lenient_enum};
use super::{change_access, list_access, print_token, register_token};
use crate::{diagnose, print_result};

/// A shell command that prints a token in the format of [`AccessToken::generate`].
const GENERATE_COMMAND: &str = "echo lht_$(openssl rand -base64 32 | tr +/ -_ | tr -d =)";

#[derive(Debug, clap::Args)]
pub struct GrantArgs {
    /// Principal (user or service) to issue the token to
    #[arg(value_parser = parse::parse_principal)]
    name: String,
    /// Namespaces the token can access, comma-separated: a name, a prefix ('billing*'), or all ('*')
    // Use a different id, so that the warnings for the `namespace` argument of other subcommands do not apply.
    #[arg(id = "patterns", long = "namespace", required = true, value_name = "PATTERN", value_parser = parse::parse_patterns)]
    namespaces: Vec<NamespacePatterns>,
    /// Role to grant in the selected namespaces
    #[arg(long, default_value = "use", ignore_case = true, value_parser = lenient_enum::<Role>())]
    role: Role,
    /// Confirm that no Redis client will use the token. Needed if Redis clients without a password are admitted, and
    /// the token does not cover their namespace
    #[arg(long)]
    not_for_redis: bool,
    #[command(flatten)]
    token: TokenArgs,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Where a new token comes from, and where it goes.
#[derive(Debug, clap::Args)]
#[group(id = "new_token")]
pub(super) struct TokenArgs {
    /// Register the token in this file instead of creating one. Repeating the command changes nothing
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Write the token, the CA certificate and the clients' environment variables to this directory, and print the
    /// variables instead of the token
    #[arg(long, value_name = "DIR")]
    client_dir: Option<PathBuf>,
}

pub(crate) async fn run(args: GrantArgs) -> Result<Exit, Failure> {
    let GrantArgs { name, namespaces, role, not_for_redis, token, connection, output } = args;
    let namespaces: Vec<String> = namespaces.into_iter().flat_map(|NamespacePatterns(patterns)| patterns).collect();
    // A reader takes no locks, so it cannot split one.
    if !not_for_redis && AccessRole::from(role) != AccessRole::Read {
        check_redis_namespace(&connection.client_options(), &name, &namespaces).await?;
    }
    let grant = |token_sha256| {
        let (name, namespaces, role) = (name.clone(), namespaces.clone(), AccessRole::from(role).into());
        AccessChange::Grant(GrantAccess { name, token_sha256, role, namespaces })
    };
    token.issue(&name, &namespaces, &connection, output.output, grant).await
}

/// Rejects a token that would move Redis clients to another namespace once they use it as their password. During that
/// rollout, a replica with the token and one without would both get the same key.
async fn check_redis_namespace(options: &ClientOptions, name: &str, patterns: &[String]) -> Result<(), Failure> {
    let is_covered = |namespace: &str| {
        let covers =
            |pattern: &String| pattern.strip_suffix('*').map_or(pattern == namespace, |it| namespace.starts_with(it));
        patterns.iter().any(covers)
    };
    let passwordless = match passwordless_namespaces(options).await {
        // The grant is denied too. Send it, so that the audit log records what was attempted.
        Err(Error::Refused { reason, .. }) if ["PermissionDenied", "Unauthenticated"].contains(&reason.as_str()) => {
            return Ok(());
        }
        result => diagnose(options, result).await?,
    };
    let Some(namespace) = passwordless.iter().find(|namespace| !is_covered(namespace)) else { return Ok(()) };
    // For an existing principal, the command issues nothing: it changes nothing or fails.
    if list_access(options).await?.entries.iter().any(|entry| entry.name == name) {
        return Ok(());
    }
    let wider = shell_quote(&sanitize(&format!("{},{namespace}", patterns.join(","))));
    let message = format!(
        "no token was issued: Redis clients without a password lock in the namespace {namespace:?}, and this token \
         would move them to another, so old and new replicas could hold the same key\n\
         To keep their locks in place, use --namespace {wider}. If no Redis client will use the token, add --not-for-redis"
    );
    Err(Failure::new(Exit::Rejected, message))
}

impl TokenArgs {
    /// Submits the change that registers the token's hash, and stores or prints the token.
    pub(super) async fn issue(
        self,
        name: &str,
        namespaces: &[String],
        connection: &ConnectionArgs,
        format: Format,
        change: impl FnOnce(Vec<u8>) -> AccessChange,
    ) -> Result<Exit, Failure> {
        let prints_token = self.from_file.is_none() && self.client_dir.is_none();
        if prints_token {
            private_file::restrict_stdout()?;
        }
        let token = self.from_file.as_deref().map_or_else(|| Ok(AccessToken::generate()), read_token)?;
        let change = change(token.sha256().to_vec());
        let is_rotation = matches!(change, AccessChange::Rotate(_));
        // Stage the files first, so that no token is issued that cannot be stored.
        let client_settings = match &self.client_dir {
            Some(dir) => {
                Some(Box::pin(ClientSettings::stage(dir, connection, name, &token, namespaces, is_rotation)).await?)
            }
            None => None,
        };
        if self.from_file.is_some() {
            change_access(&connection.client_options(), change).await?;
        } else {
            register_token(&connection.client_options(), change, name).await?;
        }
        let shown = sanitize(name);
        if is_rotation {
            print_notice(&format!(
                "leasehold: a previous token stays valid until you run `leasehold access rotate {shown} --finish`"
            ));
        }
        match client_settings {
            Some(client_settings) => client_settings.commit_and_print(name, format)?,
            // A pipeline's log must not receive the token.
            None if self.from_file.is_some() => print_result(format, &json!({ "name": name }), || {
                print_notice(&format!("leasehold: the token is registered for {shown}"));
            })?,
            None => return print_token(&token, name, format),
        }
        Ok(Exit::Ok)
    }
}

fn read_token(path: &Path) -> Result<AccessToken, Failure> {
    let invalid = |why| Failure::usage(format!("--from-file: {} {why}", display_path(path)));
    AccessToken::parse(&settings::read_text(path).map_err(invalid)?).map_err(|_| {
        invalid(format!(
            "must contain one token, which is lht_ and 32 random bytes in unpadded Base64url: generate it with \
             `{GENERATE_COMMAND}`"
        ))
    })
}
