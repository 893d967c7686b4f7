//! The settings that the clients of a principal need, for `--client-dir`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_client::{ClientOptions, StatusResponse, cluster_status};
use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::{Format, is_plain_in_shell, print_bytes, print_notice, sanitize, shell_quote};
use leasehold_platform::token::AccessToken;
use serde_json::json;

use super::client_dir::{ClientDir, TOKEN_FILE};
use crate::{diagnose, print_result};

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

type Variables = BTreeMap<&'static str, String>;

/// Client settings whose files appear only once they are committed.
pub(super) struct ClientSettings {
    dir: ClientDir,
    variables: Variables,
}

impl ClientSettings {
    pub(super) async fn stage(
        dir: &Path,
        connection: &ConnectionArgs,
        principal: &str,
        token: &AccessToken,
        patterns: &[String],
        is_rotation: bool,
    ) -> Result<Self, Failure> {
        let mut dir = ClientDir::open(dir, principal, token, is_rotation)?;
        let mut variables = address_variables(&connection.client_options()).await?;
        warn_about_closed_ports(&variables).await;
        if variables.contains_key("LEASEHOLD_REDIS_SENTINELS") && patterns.len() > 1 {
            print_notice(
                "leasehold: warning: Redis clients ignore LEASEHOLD_NAMESPACE, and use the nodes' redis.namespace if the \
                 token covers it: the same name in two namespaces is two locks",
            );
        }
        variables.insert("LEASEHOLD_NAMESPACE", first_namespace(patterns).to_owned());
        variables.insert("LEASEHOLD_TOKEN_FILE", dir.path.join(TOKEN_FILE).display().to_string());
        let mut contents = Vec::new();
        if let Some(certificates) = connection.ca_certificates().map_err(Failure::internal)? {
            variables.insert("LEASEHOLD_TLS_CA", dir.path.join("ca.pem").display().to_string());
            contents.push(("ca.pem", certificates));
        }
        contents.push(("env", format_variables(&variables)));
        dir.stage(token, &contents)?;
        Ok(Self { dir, variables })
    }

    pub(super) fn commit_and_print(self, name: &str, format: Format) -> Result<(), Failure> {
        let Self { dir, variables } = self;
        dir.commit().map_err(|Failure { message, .. }| {
            Failure::internal(format!("{message}. The token was issued: revoke {} and start over", sanitize(name)))
        })?;
        print_result(format, &json!({ "name": name, "environment": variables }), || {
            print_bytes(format_variables(&variables).as_bytes());
        })
    }
}

/// The addresses combine each node's gRPC host with its other ports, which may be bound elsewhere, or mapped.
async fn warn_about_closed_ports(variables: &Variables) {
    let addresses = variables.iter().flat_map(|(name, list)| list.split(',').map(move |address| (*name, address)));
    let probes = addresses.map(|(name, address)| async move {
        let connected = tokio::time::timeout(PROBE_TIMEOUT, leasehold_platform::names::connect(address)).await;
        (!matches!(connected, Ok(Ok(_)))).then_some((name, address))
    });
    for (name, address) in join_all(probes).await.into_iter().flatten() {
        let settings = match name {
            "LEASEHOLD_HTTP" => "http-listen",
            "LEASEHOLD_REDIS_SENTINELS" => "redis.listen and redis.advertise",
            _ => "listen and advertise",
        };
        print_notice(&format!(
            "leasehold: warning: {address} in {name} accepts no connection from this host: if the node is running, \
             check its {settings}, and correct the file `env`"
        ));
    }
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
        // An IPv6 address in brackets is no pattern in an assignment.
        let is_plain = value.chars().all(|c| is_plain_in_shell(c) || "[]".contains(c));
        format!("{name}={}\n", if is_plain { value.clone() } else { shell_quote(value) })
    };
    variables.iter().map(line).collect()
}
