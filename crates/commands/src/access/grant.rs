//! `leasehold access grant`: registers a principal with a new or existing access token.

use std::path::{Path, PathBuf};

use leasehold_cli::args::{ConnectionArgs, OutputArgs};
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{print_notice, sanitize};
use leasehold_client::{AccessChange, AccessRole, GrantAccess};
use leasehold_platform::settings::{self, display_path};
use leasehold_platform::token::AccessToken;
use serde_json::json;

use super::client_settings::ClientSettings;
use super::parse::{self, NamespacePatterns, Role, lenient_enum};
use super::{change_access, print_token, register_token};
use crate::print_result;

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
    /// Register the token in this file instead of creating one. Repeating the command changes nothing
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Write the token, the CA certificate and the clients' environment variables to this directory, and print the
    /// variables instead of the token
    #[arg(long, value_name = "DIR")]
    client_dir: Option<PathBuf>,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) async fn run(args: GrantArgs) -> Result<Exit, Failure> {
    let GrantArgs { name, namespaces, role, from_file, client_dir, connection, output } = args;
    let token = from_file.as_deref().map_or_else(|| Ok(AccessToken::generate()), read_token)?;
    let namespaces: Vec<String> = namespaces.into_iter().flat_map(|NamespacePatterns(patterns)| patterns).collect();
    // Stage the files first, so that no token is issued that cannot be stored.
    let client_settings = match &client_dir {
        Some(dir) => Some(Box::pin(ClientSettings::stage(dir, &connection, &token, &namespaces)).await?),
        None => None,
    };
    let (token_sha256, role) = (token.sha256().to_vec(), AccessRole::from(role).into());
    let grant = AccessChange::Grant(GrantAccess { name: name.clone(), token_sha256, role, namespaces });
    if from_file.is_some() {
        change_access(&connection.client_options(), grant).await?;
    } else {
        register_token(&connection.client_options(), grant, &name).await?;
    }
    match client_settings {
        Some(client_settings) => client_settings.commit_and_print(&name, output.output)?,
        // A pipeline's log must not receive the token.
        None if from_file.is_some() => print_result(output.output, &json!({ "name": name }), || {
            print_notice(&format!("leasehold: the token is registered for {}", sanitize(&name)));
        })?,
        None => return print_token(&token, &name, output.output),
    }
    Ok(Exit::Ok)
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
