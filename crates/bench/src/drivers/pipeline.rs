//! Drives systems that reply in request order. One task runs all clients of a connection, and each client has one
//! request in flight.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::BytesMut;
use leasehold_command_io::exit::Failure;
use leasehold_platform::names;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::client_state::{ClientState, Reply, Request};
use crate::load::schedule::Schedule;
use crate::load::stats::Stats;

/// Time allowed for in-flight operations to finish at the end of a run.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The wire protocol of a system.
pub(crate) trait WireCodec: Send + 'static {
    /// Sent just before the connection is closed.
    const CLOSE_MESSAGE: &'static [u8] = &[];

    fn encode_request(&mut self, request: Request, state: &ClientState, out: &mut Vec<u8>);
    /// Decodes the reply to `request`, or returns `None` if it is incomplete. Errors carry the system's own message.
    fn decode_reply(&mut self, request: Request, input: &mut BytesMut) -> Result<Option<Reply>, String>;
}

/// An established connection and its codec.
pub(crate) struct PipelinedConnection<D> {
    pub(crate) stream: TcpStream,
    pub(crate) codec: D,
}

/// Opens a TCP connection that sends each write immediately.
pub(crate) async fn connect(address: &str) -> Result<TcpStream, String> {
    let stream = names::connect(address).await.map_err(|error| error.to_string())?;
    stream.set_nodelay(true).map_err(|error| error.to_string())?;
    Ok(stream)
}

/// Runs all connections until the schedule ends.
pub(crate) async fn run_connections<D: WireCodec>(
    connections: Vec<PipelinedConnection<D>>,
    states: Vec<Vec<ClientState>>,
    schedule: &Schedule,
) -> Result<Stats, Failure> {
    let mut tasks = JoinSet::new();
    for (connection, states) in connections.into_iter().zip(states) {
        tasks.spawn(run_connection(connection, states, schedule.clone()));
    }
    super::merge_stats_in_time(tasks, schedule, DRAIN_TIMEOUT).await
}

async fn run_connection<D: WireCodec>(
    connection: PipelinedConnection<D>,
    mut states: Vec<ClientState>,
    schedule: Schedule,
) -> Result<Stats, String> {
    let PipelinedConnection { mut stream, mut codec } = connection;
    let mut stats = Stats::default();
    stats.set_window(schedule.window);
    let (mut out, mut input) = (Vec::new(), BytesMut::with_capacity(64 << 10));
    // In-flight requests and their client indexes, in the order in which the replies will arrive.
    let mut in_flight = VecDeque::with_capacity(states.len());
    let now = schedule.clock.now();
    for (index, state) in states.iter_mut().enumerate() {
        if let Some(request) = state.first_request(now, schedule.is_ending(now)) {
            codec.encode_request(request, state, &mut out);
            in_flight.push_back((index, request));
        }
    }
    while !in_flight.is_empty() {
        if !out.is_empty() {
            stream.write_all(&out).await.map_err(|error| error.to_string())?;
            out.clear();
        }
        if stream.read_buf(&mut input).await.map_err(|error| error.to_string())? == 0 {
            return Err("the connection was closed".to_owned());
        }
        let now = schedule.clock.now();
        let is_ending = schedule.is_ending(now);
        while let Some((index, request)) = in_flight.front().copied()
            && let Some(reply) = codec.decode_reply(request, &mut input)?
        {
            in_flight.pop_front();
            if let Some(next) = states[index].next_request(&reply, now, is_ending, &mut stats) {
                codec.encode_request(next, &states[index], &mut out);
                in_flight.push_back((index, next));
            }
        }
    }
    // All replies have been received, so errors can be ignored.
    let _ = stream.write_all(D::CLOSE_MESSAGE).await;
    let _ = stream.shutdown().await;
    Ok(stats)
}
