//! The files and environment variables that the clients of a principal need, for `access grant --client-dir`.

use std::collections::BTreeMap;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use leasehold_cli::args::ConnectionArgs;
use leasehold_cli::atomic_file::StagedFile;
use leasehold_cli::exit::Failure;
use leasehold_cli::output::{Format, print_bytes, print_notice, sanitize};
use leasehold_client::{ClientOptions, StatusResponse, cluster_status};
use leasehold_platform::settings;
use leasehold_platform::token::AccessToken;
use serde_json::json;

use crate::{diagnose, print_result};

const DIR_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

type Variables = BTreeMap<&'static str, String>;

/// Client settings whose files appear only once they are committed.
pub(super) struct ClientSettings {
    dir: PathBuf,
    variables: Variables,
    files: Vec<StagedFile>,
}

impl ClientSettings {
    pub(super) async fn stage(
        dir: &Path,
        connection: &ConnectionArgs,
        token: &AccessToken,
        patterns: &[String],
    ) -> Result<Self, Failure> {
        settings::check_path(dir).map_err(|error| Failure::usage(format!("--client-dir: {error}")))?;
        let unwritable = |error: io::Error| Failure::usage(write_error(dir, &error));
        let dir = std::path::absolute(dir).map_err(unwritable)?;
        let token_path = dir.join("token");
        let stored = settings::read_text(&token_path).and_then(|text| AccessToken::parse(&text));
        if token_path.exists() && stored.as_ref() != Ok(token) {
            let path = token_path.display();
            return Err(Failure::usage(format!("--client-dir: {path} already exists: use another directory")));
        }
        let env_path = dir.join("env");
        if settings::read_text(&env_path).is_ok_and(|text| has_other_settings(&text)) {
            let path = env_path.display();
            return Err(Failure::usage(format!("--client-dir: {path} contains other settings: use another directory")));
        }
        let mut variables = address_variables(&connection.client_options()).await?;
        variables.insert("LEASEHOLD_NAMESPACE", first_namespace(patterns).to_owned());
        variables.insert("LEASEHOLD_TOKEN_FILE", token_path.display().to_string());
        let mut contents = vec![(token_path, format!("{}\n", token.text()))];
        if let Some(certificates) = connection.ca_certificates().map_err(Failure::internal)? {
            let path = dir.join("ca.pem");
            variables.insert("LEASEHOLD_TLS_CA", path.display().to_string());
            contents.push((path, certificates));
        }
        contents.push((env_path, format_variables(&variables)));
        DirBuilder::new().recursive(true).mode(DIR_MODE).create(&dir).map_err(unwritable)?;
        let files = contents.iter().map(|(path, text)| StagedFile::new(path, text, FILE_MODE));
        Ok(Self { files: files.collect::<Result<_, _>>().map_err(unwritable)?, dir, variables })
    }

    pub(super) fn commit_and_print(self, name: &str, format: Format) -> Result<(), Failure> {
        let Self { dir, variables, files } = self;
        files.into_iter().try_for_each(StagedFile::commit).map_err(|error| {
            let name = sanitize(name);
            Failure::internal(format!(
                "{}. The token was issued: revoke {name} and start over",
                write_error(&dir, &error)
            ))
        })?;
        print_result(format, &json!({ "name": name, "environment": variables }), || {
            print_bytes(format_variables(&variables).as_bytes());
        })
    }
}

/// Returns whether an existing `env` file has lines that are not Leasehold variables, which replacing it would delete.
fn has_other_settings(text: &str) -> bool {
    text.lines().any(|line| !line.is_empty() && !line.starts_with("LEASEHOLD_"))
}

fn write_error(dir: &Path, error: &io::Error) -> String {
    format!("--client-dir: cannot write to {}: {error}", dir.display())
}

/// Returns the address list of each API that the nodes serve.
async fn address_variables(options: &ClientOptions) -> Result<Variables, Failure> {
    let status = diagnose(options, cluster_status(options).await).await?;
    let mut endpoints: Vec<String> = status.nodes.iter().map(|node| node.address.clone()).collect();
    endpoints.retain(|address| !address.is_empty());
    // A single node advertises the host of its peer address, which is loopback by default.
    if endpoints.len() < 2 || !options.dialer.takes_learnt_addresses() {
        endpoints.clone_from(&options.endpoints);
    }
    // Each node reports only its own ports.
    let statuses = join_all(endpoints.iter().map(|address| async {
        let own = cluster_status(&ClientOptions { endpoints: vec![address.clone()], ..options.clone() }).await;
        own.unwrap_or_else(|_| {
            let node = status.node_id;
            print_notice(&format!(
                "leasehold: {} did not respond: assuming the ports of node {node}",
                address.as_str()
            ));
            status.clone()
        })
    }))
    .await;
    let addresses = |port: fn(&StatusResponse) -> u32| {
        let nodes = endpoints.iter().zip(statuses.iter().map(port)).filter(|(_, port)| *port != 0);
        let addresses = nodes.filter_map(|(address, port)| Some(format!("{}:{port}", address.rsplit_once(':')?.0)));
        addresses.collect::<Vec<_>>().join(",")
    };
    let http = addresses(|status| status.http_port);
    if http.is_empty() {
        print_notice(
            "leasehold: the nodes did not report their HTTP ports: upgrade them, or add LEASEHOLD_HTTP yourself",
        );
    }
    let lists = [
        ("LEASEHOLD_ENDPOINTS", endpoints.join(",")),
        ("LEASEHOLD_HTTP", http),
        ("LEASEHOLD_REDIS_SENTINELS", addresses(|status| status.redis_port)),
    ];
    Ok(lists.into_iter().filter(|(_, list)| !list.is_empty()).collect())
}

/// Returns a namespace that the first pattern covers.
fn first_namespace(patterns: &[String]) -> &str {
    let prefix = patterns.first().map(|pattern| pattern.trim_end_matches('*'));
    prefix.filter(|prefix| !prefix.is_empty()).unwrap_or("default")
}

/// Formats `NAME=value` lines. Values are quoted only where a shell requires it, because Docker keeps the quotes.
fn format_variables(variables: &Variables) -> String {
    let line = |(name, value): (&&str, &String)| {
        let is_plain = value.chars().all(|c| c.is_alphanumeric() || "_-.,:/[]@%+=".contains(c));
        if is_plain { format!("{name}={value}\n") } else { format!("{name}='{}'\n", value.replace('\'', r"'\''")) }
    };
    variables.iter().map(line).collect()
}
