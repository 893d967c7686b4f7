//! What the nodes report. Each is asked by itself: while there is no leader, their answers differ.

use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_client::{ClientOptions, StatusResponse, cluster_status};
use leasehold_json::StatusJson;
use leasehold_platform::settings::holds_credential;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Part;

/// How long a node may take for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(3);
const ANSWER_BYTES_MAX: u64 = 16 << 20;
/// All answer without TLS.
const PAGES: [&str; 3] = ["metrics", "readyz", "version"];
/// A node's version and metrics pages contain these.
const NODE_MARKS: [&str; 2] = [r#"{"name":"leasehold","#, "\nleasehold_build_info{"];
/// How far the usual HTTP port is above the usual client port.
const HTTP_OFFSET: u16 = 2;

/// Asks the nodes of `options`, and all others that they name.
pub(super) async fn ask(options: &ClientOptions, http: &[String]) -> Vec<Part> {
    // No node has such an address, and it may begin with a password.
    let is_address = |address: &&String| !address.contains('@') && !holds_credential(address);
    let mut nodes: Vec<String> = options.endpoints.iter().filter(is_address).cloned().collect();
    let mut answers = statuses(options, &nodes).await;
    let named = answers.iter().flatten().flat_map(|status| &status.nodes).map(|node| node.address.clone());
    let mut others: Vec<String> = named.filter(|address| !address.is_empty() && !nodes.contains(address)).collect();
    others.sort_unstable();
    others.dedup();
    answers.extend(statuses(options, &others).await);
    nodes.extend(others);
    let part = |(node, answer): (&String, Result<StatusResponse, String>)| {
        let text = answer.map(|status| serde_json::to_string_pretty(&StatusJson::from(&status)).unwrap_or_default());
        Part::new(format!("nodes/{}/status.json", folder(node)), text.unwrap_or_else(|why| why))
    };
    let parts: Vec<Part> = nodes.iter().zip(answers).map(part).collect();
    let http = if http.is_empty() { nodes.iter().filter_map(|node| http_port(node)).collect() } else { http.to_vec() };
    let pages = join_all(http.iter().filter(is_address).map(|address| pages(options, address))).await;
    parts.into_iter().chain(pages.into_iter().flatten()).collect()
}

/// Fetches the pages of a node. The port is a guess, and the responses of another service are not copied.
async fn pages(options: &ClientOptions, address: &str) -> Vec<Part> {
    let responses = join_all(PAGES.map(|page| get(options, address, page))).await;
    let is_node = responses.iter().flatten().any(|response| NODE_MARKS.iter().any(|mark| response.contains(mark)));
    let part = |(page, response): (&str, Result<String, String>)| {
        let text = match response {
            Ok(response) => {
                // A proxy may add headers with cookies.
                let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
                let status = head.split(' ').nth(1).and_then(|status| status.parse::<u16>().ok());
                let status = status.map_or("no HTTP response".to_owned(), |status| format!("HTTP {status}"));
                format!("{status}\n\n{}", if is_node { body } else { "(omitted: not from a Leasehold node)" })
            }
            Err(why) => why,
        };
        Part::new(format!("nodes/{}/{page}.txt", folder(address)), text)
    };
    PAGES.into_iter().zip(responses).map(part).collect()
}

async fn statuses(options: &ClientOptions, nodes: &[String]) -> Vec<Result<StatusResponse, String>> {
    join_all(nodes.iter().map(|node| status(options, node))).await
}

async fn status(options: &ClientOptions, node: &str) -> Result<StatusResponse, String> {
    let connect_timeout = options.connect_timeout.min(ANSWER_MAX);
    let alone = ClientOptions { endpoints: vec![node.to_owned()], connect_timeout, ..options.clone() };
    cluster_status(&alone).await.map_err(|error| error.to_string())
}

fn http_port(client: &str) -> Option<String> {
    let (host, port) = client.rsplit_once(':')?;
    Some(format!("{host}:{}", port.parse::<u16>().ok()?.checked_add(HTTP_OFFSET)?))
}

async fn get(options: &ClientOptions, address: &str, page: &str) -> Result<String, String> {
    let asked = async {
        let mut stream = options.dialer.hosts().connect(address, TcpStream::connect).await?;
        stream.write_all(format!("GET /{page} HTTP/1.0\r\nhost: {address}\r\n\r\n").as_bytes()).await?;
        let mut answer = Vec::new();
        stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await?;
        io::Result::Ok(String::from_utf8_lossy(&answer).into_owned())
    };
    match timeout(ANSWER_MAX, asked).await {
        Ok(response) => response.map_err(|error| format!("no response from {address}: {error}")),
        Err(_) => Err(format!("no response from {address} within {ANSWER_MAX:?}")),
    }
}

fn folder(address: &str) -> String {
    address.replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-")
}
