//! A small Redis client for the tests.

use std::net::SocketAddr;

use bytes::{Buf, BytesMut};
use leasehold_frontend::{FrontendOptions, RedisOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::server::{Server, connect, with_timeout};

/// A RESP2 or RESP3 reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    Nil,
    Status(String),
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Array(Vec<Value>),
    Map(Vec<(Value, Value)>),
}

pub(crate) fn ok() -> Value {
    Value::Status("OK".into())
}

pub(crate) fn bulk(text: &str) -> Value {
    Value::Bulk(text.into())
}

impl Value {
    pub(crate) fn expect_error(&self) -> &str {
        match self {
            Self::Error(text) => text,
            other => panic!("not an error: {other:?}"),
        }
    }

    pub(crate) fn expect_integer(&self) -> i64 {
        match self {
            Self::Integer(number) => *number,
            other => panic!("not an integer: {other:?}"),
        }
    }

    pub(crate) fn expect_text(&self) -> String {
        match self {
            Self::Bulk(bytes) => String::from_utf8(bytes.clone()).unwrap(),
            other => panic!("not text: {other:?}"),
        }
    }
}

pub(crate) struct RespClient {
    pub(crate) stream: TcpStream,
    buffer: BytesMut,
}

/// Encodes arguments as a RESP request.
pub(crate) fn encode_request(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n", word.len()).bytes());
        bytes.extend(*word);
        bytes.extend(b"\r\n");
    }
    bytes
}

/// Encodes a space-separated command line as a RESP request.
pub(crate) fn encode_line(line: &str) -> Vec<u8> {
    let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    encode_request(&words)
}

impl RespClient {
    pub(crate) async fn connect(address: SocketAddr) -> Self {
        Self { stream: connect(address).await, buffer: BytesMut::new() }
    }

    pub(crate) async fn connect_to(server: &Server) -> Self {
        Self::connect(server.redis_addr).await
    }

    pub(crate) async fn send(&mut self, bytes: &[u8]) {
        with_timeout(self.stream.write_all(bytes)).await.unwrap();
    }

    /// Sends a space-separated command line and reads the reply.
    pub(crate) async fn call(&mut self, words: &str) -> Value {
        self.send(&encode_line(words)).await;
        self.read_reply().await
    }

    pub(crate) async fn call_args(&mut self, words: &[&[u8]]) -> Value {
        self.send(&encode_request(words)).await;
        self.read_reply().await
    }

    /// Sends `EVAL` with these keys and arguments, and reads the reply.
    pub(crate) async fn eval(&mut self, script: &str, keys: &[&str], args: &[&str]) -> Value {
        let count = keys.len().to_string();
        let mut words = vec![b"EVAL".as_slice(), script.as_bytes(), count.as_bytes()];
        words.extend(keys.iter().chain(args).map(|word| word.as_bytes()));
        self.call_args(&words).await
    }

    pub(crate) async fn read_reply(&mut self) -> Value {
        with_timeout(self.read_value()).await.expect("a reply")
    }

    /// Returns whether the server closed the connection without sending more data.
    pub(crate) async fn is_closed(&mut self) -> bool {
        assert!(self.buffer.is_empty(), "unread: {:?}", self.buffer);
        let mut byte = [0];
        matches!(with_timeout(self.stream.read(&mut byte)).await, Ok(0) | Err(_))
    }

    async fn read_line(&mut self) -> Option<String> {
        loop {
            if let Some(end) = self.buffer.windows(2).position(|pair| pair == b"\r\n") {
                let line = self.buffer.split_to(end);
                self.buffer.advance(2);
                return Some(String::from_utf8(line.to_vec()).unwrap());
            }
            self.fill_buffer().await?;
        }
    }

    async fn fill_buffer(&mut self) -> Option<()> {
        match self.stream.read_buf(&mut self.buffer).await {
            Ok(0) | Err(_) => None,
            Ok(_) => Some(()),
        }
    }

    async fn read_value(&mut self) -> Option<Value> {
        let line = self.read_line().await?;
        let (kind, rest) = line.split_at(1);
        let number = || rest.parse::<i64>().unwrap();
        Some(match kind {
            "+" => Value::Status(rest.into()),
            "-" => Value::Error(rest.into()),
            ":" => Value::Integer(number()),
            "_" => Value::Nil,
            "$" | "*" if number() < 0 => Value::Nil,
            "$" => {
                let length = usize::try_from(number()).unwrap();
                while self.buffer.len() < length + 2 {
                    self.fill_buffer().await?;
                }
                let bytes = self.buffer.split_to(length).to_vec();
                self.buffer.advance(2);
                Value::Bulk(bytes)
            }
            "*" | ">" => {
                let mut items = Vec::new();
                for _ in 0..number() {
                    items.push(Box::pin(self.read_value()).await?);
                }
                Value::Array(items)
            }
            "%" => {
                let mut pairs = Vec::new();
                for _ in 0..number() {
                    pairs.push((Box::pin(self.read_value()).await?, Box::pin(self.read_value()).await?));
                }
                Value::Map(pairs)
            }
            _ => panic!("unknown reply type: {line:?}"),
        })
    }
}

pub(crate) async fn start_server(redis: RedisOptions) -> Server {
    Server::start_with(FrontendOptions { redis, ..FrontendOptions::default() }).await
}

/// Starts a server with default options and connects to it.
pub(crate) async fn start_and_connect() -> (Server, RespClient) {
    let server = Server::start().await;
    let client = RespClient::connect_to(&server).await;
    (server, client)
}
