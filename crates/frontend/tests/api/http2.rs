//! An HTTP/2 client that sends single frames. It responds to nothing, not even to pings.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::server::connect;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

pub(crate) struct FrameClient {
    socket: TcpStream,
    next_stream: u32,
}

impl FrameClient {
    pub(crate) async fn connect(address: SocketAddr) -> Self {
        let mut client = Self { socket: connect(address).await, next_stream: 1 };
        client.socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        client.send(SETTINGS, 0, 0, &[]).await;
        client
    }

    /// Starts a POST request. Without a body, the request is never completed.
    pub(crate) async fn post(&mut self, path: &str, headers: &[(&str, &str)], body: Option<&[u8]>) {
        let pseudo_headers = [(":method", "POST"), (":scheme", "http"), (":authority", "test"), (":path", path)];
        let literal = |&(name, value): &(&str, &str)| {
            [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
        };
        let block: Vec<u8> = pseudo_headers.iter().chain(headers).flat_map(literal).collect();
        self.send(HEADERS, END_HEADERS, self.next_stream, &block).await;
        if let Some(body) = body {
            self.send(DATA, END_STREAM, self.next_stream, body).await;
        }
        self.next_stream += 2;
    }

    /// Returns once the node has sent a GOAWAY without an error.
    pub(crate) async fn wait_for_goaway(mut self) {
        assert_eq!(self.read_until(GOAWAY).await[4..8], [0; 4]);
    }

    pub(crate) async fn wait_for_response(&mut self) {
        self.read_until(HEADERS).await;
    }

    /// Returns the payload of the next frame of this kind.
    async fn read_until(&mut self, kind: u8) -> Vec<u8> {
        loop {
            let mut head = [0; 9];
            self.socket.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            self.socket.read_exact(&mut payload).await.unwrap();
            if head[3] == kind {
                return payload;
            }
        }
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let length = (payload.len() as u32).to_be_bytes();
        self.socket.write_all(&[&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()).await.unwrap();
    }
}
