//! Sends HTTP requests to a running node.

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{CLUSTER_TIMEOUT, Node};

/// Sends a request, after whose response the node closes the stream. Each of `headers` ends with CRLF.
pub async fn send_http(address: &str, line: &str, headers: &str, body: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    let head = format!("{line} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n{headers}");
    stream.write_all(format!("{head}content-length: {}\r\n\r\n{body}", body.len()).as_bytes()).await?;
    Ok(stream)
}

impl Node {
    /// Returns the raw HTTP response for `path`.
    pub async fn http_get(&self, path: &str) -> Result<String> {
        let mut stream = TcpStream::connect(self.http_address()).await?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        let mut response = String::new();
        tokio::time::timeout(CLUSTER_TIMEOUT, stream.read_to_string(&mut response)).await??;
        Ok(response)
    }

    /// Returns whether the node accepts calls. It can know a leader, and still reject them.
    pub(super) async fn is_ready(&self) -> bool {
        self.http_get("/readyz").await.is_ok_and(|response| response.starts_with("HTTP/1.0 200"))
    }

    /// Returns how many `call` requests the node has completed on `api`, with any result.
    pub async fn call_count(&self, api: &str, call: &str) -> Result<u64> {
        let page = self.http_get("/metrics").await?;
        let series = format!("leasehold_calls_total{{call=\"{call}\",");
        let values = page.lines().filter_map(|line| line.strip_prefix(&series)?.split_once("} "));
        let api = format!("api=\"{api}\"");
        values.filter(|(labels, _)| labels.ends_with(&api)).map(|(_, value)| Ok(value.parse::<u64>()?)).sum()
    }
}
