//! Fake name servers that follow a scenario's `dns` rules. They encode responses by hand, independently of the
//! resolver's DNS library.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

const SERVER_ADDRESSES: [(&str, &str); 6] = [
    ("1", "127.0.0.1:53"),
    ("2", "127.0.0.2:53"),
    ("3", "127.0.0.3:53"),
    ("4", "127.0.0.4:53"),
    ("5", "[::1]:53"),
    ("6", "[fe80::53%1]:53"),
];
const SLOW_RESPONSE_DELAY: Duration = Duration::from_millis(1_300);
const TYPE_A: u8 = 1;
const TYPE_CNAME: u8 = 5;

pub(super) struct FakeDnsServers {
    rules: Vec<Vec<String>>,
    /// The server, name and type of each query that a rule with `once` has matched.
    matched_queries: Mutex<BTreeSet<String>>,
}

impl FakeDnsServers {
    pub(super) async fn start(rules: impl Iterator<Item = &str>) -> Arc<Self> {
        let rules = rules.map(|rule| rule.split(' ').map(str::to_owned).collect()).collect();
        let servers = Arc::new(Self { rules, matched_queries: Mutex::default() });
        for (id, address) in SERVER_ADDRESSES {
            // Only some scenarios have the IPv6 addresses.
            if let (Ok(udp), Ok(tcp)) = (UdpSocket::bind(address).await, TcpListener::bind(address).await) {
                tokio::spawn(Arc::clone(&servers).serve_udp(id, Arc::new(udp)));
                let servers = Arc::clone(&servers);
                tokio::spawn(async move {
                    while let Ok((stream, _)) = tcp.accept().await {
                        tokio::spawn(Arc::clone(&servers).serve_tcp(id, stream));
                    }
                });
            }
        }
        servers
    }

    pub(super) fn reset(&self) {
        self.matched_queries.lock().clear();
    }

    async fn serve_udp(self: Arc<Self>, id: &'static str, socket: Arc<UdpSocket>) -> io::Result<()> {
        loop {
            let mut request = Vec::with_capacity(512);
            let (_, client) = socket.recv_buf_from(&mut request).await?;
            let (servers, socket) = (Arc::clone(&self), Arc::clone(&socket));
            tokio::spawn(async move {
                for response in servers.respond(id, &request, false).await {
                    socket.send_to(&response, client).await.unwrap();
                }
            });
        }
    }

    async fn serve_tcp(self: Arc<Self>, id: &'static str, mut stream: TcpStream) -> io::Result<()> {
        loop {
            let mut request = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut request).await?;
            let Some(response) = self.respond(id, &request, true).await.pop() else { return Ok(()) };
            stream.write_u16(response.len().try_into().unwrap()).await?;
            stream.write_all(&response).await?;
        }
    }

    /// Returns the actions of the first rule that matches.
    fn matching_actions(&self, id: &str, name: &str, record_type: u8) -> Vec<&str> {
        let typed = format!("{name}/{}", if record_type == TYPE_A { "A" } else { "AAAA" });
        let matches = |pattern: &str| {
            let subject = if pattern.contains('/') { &typed } else { name };
            pattern.strip_prefix('*').map_or(subject == pattern, |suffix| subject.ends_with(suffix))
        };
        let rule = self.rules.iter().find(|rule| {
            (rule[0] == "*" || rule[0] == id)
                && rule[1].split(',').any(matches)
                && (rule[2] != "once" || self.matched_queries.lock().insert(format!("{id} {typed}")))
        });
        rule.map_or(vec!["nxdomain"], |rule| rule[2..].iter().map(String::as_str).collect())
    }

    async fn respond(&self, id: &str, request: &[u8], is_tcp: bool) -> Vec<Vec<u8>> {
        let (mut end, mut labels) = (12, Vec::new());
        while request[end] > 0 {
            let next = end + 1 + usize::from(request[end]);
            labels.push(String::from_utf8_lossy(&request[end + 1..next]).to_lowercase());
            end = next;
        }
        let (name, record_type, has_edns) = (labels.join("."), request[end + 2], request[11] > 0);
        let actions = self.matching_actions(id, &name, record_type);
        let has = |action| actions.contains(&action);
        if has("drop") || has(if is_tcp { "udp-only" } else { "tcp-only" }) {
            return Vec::new();
        }
        if has("slow") {
            tokio::time::sleep(SLOW_RESPONSE_DELAY).await;
        }
        let mut records = Vec::new();
        let mut owner = &b"\xc0\x0c"[..];
        for target in [b"\x03a_1\x04test\0", b"\x03b_2\x04test\0"].into_iter().filter(|_| has("cname")) {
            records.push(encode_record(std::mem::replace(&mut owner, target), TYPE_CNAME, target));
        }
        for index in 0..[("ok", 1), ("many", 35)].iter().find(|(action, _)| has(action)).map_or(0, |found| found.1) {
            records.push(encode_record(owner, record_type, &fake_address((id, &name, index), record_type)));
        }
        let is_large = records.concat().len() > if has_edns { 1_100 } else { 450 };
        let is_truncated = !is_tcp && (is_large || has("truncate"));
        records.retain(|_| !is_truncated);
        let codes = [("formerr", 1), ("servfail", 2), ("nxdomain", 3), ("notimp", 4), ("refused", 5)];
        let code = codes.iter().find(|(action, _)| has(action)).map_or(0, |found| found.1);
        let flags = [0x81 | u8::from(is_truncated) << 1, u8::from(!has("no-recursion")) << 7 | code];
        let counts = [0, 1, 0, records.len().try_into().unwrap(), 0, 0, 0, has("bad-additional").into()];
        let mut response = [&request[..2], &flags, &counts, &request[12..end + 5], &records.concat()].concat();
        if has("bad-additional") || has("trailing-bytes") {
            response.extend([0xff; 7]);
        }
        if has("upper-case") {
            response[12..end].make_ascii_uppercase();
        }
        let mut decoy = response.clone();
        *decoy.last_mut().unwrap() ^= 1;
        match *actions.last().unwrap() {
            "wrong-id" => decoy[0] ^= 1,
            "wrong-name" => decoy[13] ^= 1,
            "garbage" => decoy.fill(0xff),
            "runt" => return vec![response[..5].to_vec()],
            _ => return vec![response],
        }
        vec![decoy, response]
    }
}

fn encode_record(owner: &[u8], record_type: u8, data: &[u8]) -> Vec<u8> {
    [owner, &[0, record_type, 0, 1, 0, 0, 0, 60, 0, data.len().try_into().unwrap()], data].concat()
}

/// Derives a distinct address for each server and name, so a result shows which server and search domain were used.
fn fake_address(key: (&str, &str, u8), record_type: u8) -> Vec<u8> {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    let hash = hasher.finish().to_be_bytes();
    if record_type == TYPE_A { [&[10], &hash[..3]].concat() } else { [[0x20, 1, 0xd, 0xb8, 0, 0, 0, 0], hash].concat() }
}
