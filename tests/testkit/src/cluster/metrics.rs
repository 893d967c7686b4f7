//! Reads the metrics of a running node.

use anyhow::Result;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::Node;

impl Node {
    /// Returns how many `call` requests the node has completed on `api` (the `door` label), with any result.
    pub async fn call_count(&self, api: &str, call: &str) -> Result<u64> {
        let mut stream = TcpStream::connect(self.http_address()).await?;
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
        let mut page = String::new();
        stream.read_to_string(&mut page).await?;
        let series = format!("leasehold_calls_total{{door=\"{api}\",call=\"{call}\",");
        let values = page.lines().filter_map(|line| line.strip_prefix(&series)?.split_once("} "));
        values.map(|(_, value)| Ok(value.parse::<u64>()?)).sum()
    }
}
