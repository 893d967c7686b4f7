//! Drives systems that answer in the order of the requests. One task has all callers of a connection, and each of them
//! has one request under way.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::BytesMut;
use leasehold_cli::exit::Failure;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::processes::unavailable;
use super::seat::{Reply, Request, Seat};
use crate::load::record::Record;
use crate::load::schedule::Schedule;

/// How long operations that are under way at the end may take.
const DRAIN_MAX: Duration = Duration::from_secs(30);

/// The protocol of a system.
pub(crate) trait Dialect: Send + 'static {
    /// Sent at the end of the connection.
    const FAREWELL: &'static [u8] = &[];

    fn write(&mut self, request: Request, seat: &Seat, out: &mut Vec<u8>);
    /// Reads the reply to a request once it is complete. The error is the system's own text.
    fn read(&mut self, request: Request, input: &mut BytesMut) -> Result<Option<Reply>, String>;
}

/// A connection that is ready for work.
pub(crate) struct Line<D> {
    pub(crate) stream: TcpStream,
    pub(crate) dialect: D,
}

/// Lets all connections work until the end of the schedule.
pub(crate) async fn drive<D: Dialect>(
    lines: Vec<Line<D>>,
    seats: Vec<Vec<Seat>>,
    schedule: &Schedule,
) -> Result<Record, Failure> {
    let mut tasks = JoinSet::new();
    for (line, seats) in lines.into_iter().zip(seats) {
        tasks.spawn(converse(line, seats, schedule.clone()));
    }
    let all = async {
        let mut record = Record::default();
        while let Some(task) = tasks.join_next().await {
            let ended = task.map_err(|error| Failure::internal(error.to_string()))?;
            record.merge(&ended.map_err(|problem| unavailable(&problem))?);
        }
        Ok(record)
    };
    let bound = schedule.window.until.since(schedule.clock.now()) + DRAIN_MAX;
    match tokio::time::timeout(bound, all).await {
        Ok(record) => record,
        Err(_) => Err(unavailable("clients did not finish in time")),
    }
}

async fn converse<D: Dialect>(line: Line<D>, mut seats: Vec<Seat>, schedule: Schedule) -> Result<Record, String> {
    let Line { mut stream, mut dialect } = line;
    let mut record = Record::default();
    record.open(schedule.window);
    let (mut out, mut input) = (Vec::new(), BytesMut::with_capacity(64 << 10));
    // Requests without a reply, with their callers, in the order of the replies.
    let mut asked = VecDeque::with_capacity(seats.len());
    let now = schedule.clock.now();
    for (number, seat) in seats.iter_mut().enumerate() {
        if let Some(request) = seat.begin(now, schedule.is_ending(now)) {
            dialect.write(request, seat, &mut out);
            asked.push_back((number, request));
        }
    }
    while !asked.is_empty() {
        if !out.is_empty() {
            stream.write_all(&out).await.map_err(|error| error.to_string())?;
            out.clear();
        }
        let read = stream.read_buf(&mut input).await.map_err(|error| error.to_string())?;
        if read == 0 {
            return Err("the connection was closed".to_owned());
        }
        let now = schedule.clock.now();
        let ending = schedule.is_ending(now);
        while let Some((number, request)) = asked.front().copied()
            && let Some(reply) = dialect.read(request, &mut input)?
        {
            asked.pop_front();
            if let Some(next) = seats[number].next(&reply, now, ending, &mut record) {
                dialect.write(next, &seats[number], &mut out);
                asked.push_back((number, next));
            }
        }
    }
    // All replies are there, so a failure has no effect.
    let _ = stream.write_all(D::FAREWELL).await;
    let _ = stream.shutdown().await;
    Ok(record)
}
