//! Collects status and metrics from the nodes. Each node is queried separately, because their responses differ while
//! there is no leader.

use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_client::{ClientOptions, StatusResponse, cluster_status};
use leasehold_json::StatusJson;
use leasehold_platform::settings::contains_credential;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::BundleFile;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: u64 = 16 << 20;
/// These pages are served over plaintext even if the node requires TLS.
const HTTP_PAGES: [&str; 3] = ["metrics", "readyz", "version"];
/// Strings in the version and metrics pages that identify a Leasehold node.
const NODE_SIGNATURES: [&str; 2] = [r#"{"name":"leasehold","#, "\nleasehold_build_info{"];
/// The offset of the default HTTP port from the default client port.
const HTTP_PORT_OFFSET: u16 = 2;

/// Queries the endpoints in `options` and all other nodes listed in their responses.
pub(super) async fn collect(options: &ClientOptions, http: &[String]) -> Vec<BundleFile> {
    // Skip addresses that may contain credentials. They cannot be node addresses anyway.
    let is_address = |address: &&String| !address.contains('@') && !contains_credential(address);
    let mut nodes: Vec<String> = options.endpoints.iter().filter(is_address).cloned().collect();
    let mut responses = fetch_statuses(options, &nodes).await;
    let discovered = responses.iter().flatten().flat_map(|status| &status.nodes).map(|node| node.address.clone());
    let mut others: Vec<String> =
        discovered.filter(|address| !address.is_empty() && !nodes.contains(address)).collect();
    others.sort_unstable();
    others.dedup();
    responses.extend(fetch_statuses(options, &others).await);
    nodes.extend(others);
    let to_file = |(node, response): (&String, Result<StatusResponse, String>)| {
        let text = response.map(|status| serde_json::to_string_pretty(&StatusJson::from(&status)).unwrap_or_default());
        BundleFile::new(format!("nodes/{}/status.json", directory_name(node)), text.unwrap_or_else(|message| message))
    };
    let files: Vec<BundleFile> = nodes.iter().zip(responses).map(to_file).collect();
    let guessed = nodes.iter().filter_map(|node| guess_http_address(node));
    let http = if http.is_empty() { guessed.collect() } else { http.to_vec() };
    let pages = join_all(http.iter().filter(is_address).map(|address| fetch_pages(options, address))).await;
    files.into_iter().chain(pages.into_iter().flatten()).collect()
}

/// Fetches `HTTP_PAGES` from a node. The port may be a guess, so response bodies from any other service are omitted.
async fn fetch_pages(options: &ClientOptions, address: &str) -> Vec<BundleFile> {
    let responses = join_all(HTTP_PAGES.map(|page| http_get(options, address, page))).await;
    let is_node = responses.iter().flatten().any(|page| NODE_SIGNATURES.iter().any(|marker| page.contains(marker)));
    let to_file = |(page, response): (&str, Result<String, String>)| {
        let text = match response {
            Ok(response) => {
                // Drop the headers, because a proxy may have added cookies.
                let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
                let status = head.split(' ').nth(1).and_then(|status| status.parse::<u16>().ok());
                let status = status.map_or("no HTTP response".to_owned(), |status| format!("HTTP {status}"));
                format!("{status}\n\n{}", if is_node { body } else { "(omitted: not from a Leasehold node)" })
            }
            Err(message) => message,
        };
        BundleFile::new(format!("nodes/{}/{page}.txt", directory_name(address)), text)
    };
    HTTP_PAGES.into_iter().zip(responses).map(to_file).collect()
}

async fn fetch_statuses(options: &ClientOptions, nodes: &[String]) -> Vec<Result<StatusResponse, String>> {
    join_all(nodes.iter().map(|node| fetch_status(options, node))).await
}

async fn fetch_status(options: &ClientOptions, node: &str) -> Result<StatusResponse, String> {
    let connect_timeout = options.connect_timeout.min(RESPONSE_TIMEOUT);
    let node_options = ClientOptions { endpoints: vec![node.to_owned()], connect_timeout, ..options.clone() };
    cluster_status(&node_options).await.map_err(|error| error.to_string())
}

fn guess_http_address(client: &str) -> Option<String> {
    let (host, port) = client.rsplit_once(':')?;
    Some(format!("{host}:{}", port.parse::<u16>().ok()?.checked_add(HTTP_PORT_OFFSET)?))
}

async fn http_get(options: &ClientOptions, address: &str, page: &str) -> Result<String, String> {
    let request = async {
        let mut stream = options.dialer.hosts().connect(address, TcpStream::connect).await?;
        stream.write_all(format!("GET /{page} HTTP/1.0\r\nhost: {address}\r\n\r\n").as_bytes()).await?;
        let mut bytes = Vec::new();
        stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut bytes).await?;
        io::Result::Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    match timeout(RESPONSE_TIMEOUT, request).await {
        Ok(response) => response.map_err(|error| format!("no response from {address}: {error}")),
        Err(_) => Err(format!("no response from {address} within {RESPONSE_TIMEOUT:?}")),
    }
}

fn directory_name(address: &str) -> String {
    address.replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-")
}
