//! Sends a single DNS query to a single server.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use hickory_proto::op::{Edns, Header, Message, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Record};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use super::resolv_conf::ResolvConf;

/// The maximum delay before the first retransmission. The delay doubles after each retransmission.
const RETRANSMIT_DELAY_MAX: Duration = Duration::from_secs(1);
/// The UDP payload size that glibc advertises.
const EDNS_PAYLOAD_BYTES: u16 = 1_200;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum QueryOutcome {
    /// The addresses in a non-empty answer section. The list is empty if the section contains only a CNAME.
    Records(Vec<IpAddr>),
    /// NXDOMAIN, or no record of this type.
    NoRecords,
    ServFail,
    /// Any other error, or a referral from a server that does not recurse.
    Rejected,
    NoResponse,
}

/// Sends the query and waits for a response, with no timeout. An error means that the server is unreachable.
pub(super) async fn query(conf: &ResolvConf, server: SocketAddr, question: Query) -> io::Result<QueryOutcome> {
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    request.add_query(question);
    if conf.edns0 {
        request.edns.insert(Edns::new()).set_max_payload(EDNS_PAYLOAD_BYTES);
    }
    if !conf.use_vc {
        let response = query_udp(server, &request, RETRANSMIT_DELAY_MAX.min(conf.server_timeout(0) / 2)).await?;
        if !response.is_truncated {
            return Ok(response.outcome);
        }
    }
    Ok(query_tcp(server, &request).await?.outcome)
}

async fn query_udp(server: SocketAddr, request: &Message, mut resend_after: Duration) -> io::Result<Response> {
    let any = if server.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(server).await?;
    let encoded = request.to_vec().map_err(io::Error::other)?;
    let mut buffer = vec![0; u16::MAX.into()];
    loop {
        socket.send(&encoded).await?;
        let receiving = async {
            loop {
                let length = socket.recv(&mut buffer).await?;
                if let Some(response) = Response::parse(&buffer[..length], request) {
                    return Ok(response);
                }
            }
        };
        if let Ok(result) = timeout(resend_after, receiving).await {
            return result;
        }
        resend_after *= 2;
    }
}

async fn query_tcp(server: SocketAddr, request: &Message) -> io::Result<Response> {
    let encoded = request.to_vec().map_err(io::Error::other)?;
    let length = u16::try_from(encoded.len()).map_err(io::Error::other)?;
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[&length.to_be_bytes()[..], &encoded].concat()).await?;
    loop {
        let mut buffer = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut buffer).await?;
        if let Some(response) = Response::parse(&buffer, request) {
            return Ok(response);
        }
    }
}

struct Response {
    outcome: QueryOutcome,
    is_truncated: bool,
}

impl Response {
    /// Returns `None` unless `bytes` is a response to `request`. Parsing stops after the answer section, so malformed
    /// records in later sections are ignored.
    fn parse(bytes: &[u8], request: &Message) -> Option<Self> {
        let mut decoder = BinDecoder::new(bytes);
        let Header { metadata, counts } = Header::read(&mut decoder).ok()?;
        let questions = Message::read_queries(&mut decoder, counts.queries.into()).ok()?;
        let is_error = !matches!(metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
        // Some servers omit the question from error responses.
        if metadata.id != request.metadata.id || !(questions == request.queries || is_error && questions.is_empty()) {
            return None;
        }
        let is_referral = !metadata.authoritative && !metadata.recursion_available && counts.additionals == 0;
        let outcome = match metadata.response_code {
            ResponseCode::NoError if counts.answers > 0 => {
                let records = (0..counts.answers).map_while(|_| Record::read(&mut decoder).ok());
                let records = records.filter(|record| record.dns_class == DNSClass::IN);
                QueryOutcome::Records(records.filter_map(|record| record.data.ip_addr()).collect())
            }
            ResponseCode::NoError if is_referral => QueryOutcome::Rejected,
            ResponseCode::NoError | ResponseCode::NXDomain => QueryOutcome::NoRecords,
            ResponseCode::ServFail => QueryOutcome::ServFail,
            _ => QueryOutcome::Rejected,
        };
        Some(Self { outcome, is_truncated: metadata.truncation && !is_error })
    }
}
