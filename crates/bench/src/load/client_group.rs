//! A connection and the clients that share it. In streaming mode, one task drives all clients: it dispatches the
//! responses in a message and sends the resulting operations as a batch.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use leasehold_client::clock::Moment;
use leasehold_platform::net::{AuthChannel, Dialer};
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation as OperationKind;
use leasehold_proto::v1::{self, Error};
use tokio::time::MissedTickBehavior;
use tonic::Code;

use super::connection::{OperationStream, dial_channel};
use super::schedule::Schedule;
use super::stats::Stats;
use super::virtual_client::{Phase, RETRY_DELAY, Step, StepContext, VirtualClient};

/// Interval between checks for expired timers.
const TICK_INTERVAL: Duration = Duration::from_millis(5);
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// The result of running a phase. The error is a human-readable message.
pub(crate) type PhaseResult = Result<(), String>;

pub(crate) struct ClientGroup {
    /// Candidate addresses. After a failure, the group moves on to the next one.
    addresses: Vec<String>,
    address_index: usize,
    dialer: Dialer,
    connect_timeout: Duration,
    pub(crate) channel: AuthChannel,
    stream: Option<OperationStream>,
    pub(crate) clients: Vec<Box<dyn VirtualClient>>,
    pub(crate) stats: Stats,
}

/// The state of a client group during one phase.
struct PhaseState<'a> {
    phase: Phase,
    schedule: &'a Schedule,
    outbox: Vec<(u64, OperationKind)>,
    /// Whether each client is waiting for a response.
    in_flight: Vec<bool>,
    timers: BinaryHeap<Reverse<(Moment, usize)>>,
    /// Number of clients that have not finished the phase.
    active_clients: usize,
}

impl ClientGroup {
    /// Connects to the address at `index`, or to the next reachable one. Each unreachable address is recorded as an
    /// error.
    pub(crate) async fn open(
        dialer: Dialer,
        addresses: &[String],
        index: usize,
        unary: bool,
        connect_timeout: Duration,
    ) -> Result<Self, String> {
        let mut stats = Stats::default();
        let mut problem = "no address to connect to".to_owned();
        for offset in 0..addresses.len() {
            let address_index = (index + offset) % addresses.len();
            let (channel, stream) = match connect(&dialer, &addresses[address_index], unary, connect_timeout).await {
                Ok(connected) => connected,
                Err(error) => {
                    stats.record_error(&format!("connect: {}", addresses[address_index]));
                    problem = error;
                    continue;
                }
            };
            let (addresses, clients) = (addresses.to_vec(), Vec::new());
            return Ok(Self { addresses, address_index, dialer, connect_timeout, channel, stream, clients, stats });
        }
        Err(problem)
    }

    /// Runs all clients through one phase, using the stream.
    pub(crate) async fn run_phase(&mut self, phase: Phase, schedule: &Schedule, deadline: Moment) -> PhaseResult {
        let result = self.run_event_loop(phase, schedule, deadline).await;
        if result.is_err() {
            // Drop the stream so that stale responses cannot leak into the next phase.
            self.stream = None;
        }
        result
    }

    async fn run_event_loop(&mut self, phase: Phase, schedule: &Schedule, deadline: Moment) -> PhaseResult {
        let count = self.clients.len();
        let mut state = PhaseState {
            phase,
            schedule,
            outbox: Vec::with_capacity(count),
            in_flight: vec![false; count],
            timers: BinaryHeap::new(),
            active_clients: count,
        };
        let now = schedule.clock.now();
        for client_index in 0..count {
            state.step_client(self, client_index, None, now);
        }
        let mut tick = tokio::time::interval(TICK_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Skip);
        while state.active_clients > 0 {
            let Some(stream) = &mut self.stream else {
                self.reconnect(schedule, deadline).await?;
                state.retry_in_flight();
                continue;
            };
            stream.send(&mut state.outbox);
            tokio::select! {
                biased;
                message = stream.responses.message() => match message {
                    Ok(Some(message)) => {
                        let now = schedule.clock.now();
                        for answer in message.answers {
                            state.handle_response(self, answer, now)?;
                        }
                    }
                    ended => {
                        let why = ended.err().map_or("ended".to_owned(), |status| format!("{:?}", status.code()));
                        self.stats.record_error(&format!("stream: {why}"));
                        self.stream = None;
                    }
                },
                _ = tick.tick() => {
                    let now = schedule.clock.now();
                    if now > deadline {
                        return Err(format!("{} of {count} clients did not finish in time", state.active_clients));
                    }
                    state.wake_due_clients(self, now);
                }
            }
        }
        Ok(())
    }

    /// Reconnects, starting with the next address.
    async fn reconnect(&mut self, schedule: &Schedule, deadline: Moment) -> Result<(), String> {
        loop {
            self.address_index = (self.address_index + 1) % self.addresses.len();
            match connect(&self.dialer, &self.addresses[self.address_index], false, self.connect_timeout).await {
                Ok((channel, stream)) => {
                    (self.stream, self.channel) = (stream, channel);
                    return Ok(());
                }
                Err(error) if schedule.clock.now() > deadline => return Err(error),
                Err(_) => self.stats.record_error(&format!("connect: {}", self.addresses[self.address_index])),
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }
}

/// Opens a connection and, unless `unary` is set, a stream on it.
async fn connect(
    dialer: &Dialer,
    address: &str,
    unary: bool,
    connect_timeout: Duration,
) -> Result<(AuthChannel, Option<OperationStream>), String> {
    // The channel attaches the client's access token, if any, to every call.
    let bearer = dialer.bearer(address)?;
    let channel = AuthChannel::new(dial_channel(dialer, address, connect_timeout).await?, bearer);
    let stream = if unary { None } else { Some(OperationStream::open(channel.clone(), connect_timeout).await?) };
    Ok((channel, stream))
}

impl PhaseState<'_> {
    fn step_client(&mut self, group: &mut ClientGroup, client_index: usize, response: Option<Answer>, now: Moment) {
        let is_ending = self.phase == Phase::Run && self.schedule.is_ending(now);
        let mut context = StepContext { phase: self.phase, now, is_ending, stats: &mut group.stats };
        match group.clients[client_index].step(&mut context, response) {
            Step::Send(operation) => {
                self.in_flight[client_index] = true;
                self.outbox.push((client_index as u64 + 1, operation));
            }
            Step::WaitUntil(moment) => self.timers.push(Reverse((moment, client_index))),
            Step::Done => self.active_clients -= 1,
        }
    }

    fn handle_response(&mut self, group: &mut ClientGroup, answer: v1::Answer, now: Moment) -> PhaseResult {
        let client_index = usize::try_from(answer.id).ok().and_then(|id| id.checked_sub(1));
        let Some(client_index) = client_index.filter(|index| self.in_flight.get(*index) == Some(&true)) else {
            group.stats.record_error("response to an unknown request");
            return Ok(());
        };
        self.in_flight[client_index] = false;
        match answer.answer {
            Some(Answer::Error(error)) => {
                record_rejection(&error, &mut group.stats)?;
                self.timers.push(Reverse((now.after(RETRY_DELAY), client_index)));
            }
            response => self.step_client(group, client_index, response, now),
        }
        Ok(())
    }

    /// Steps all clients whose timers have expired.
    fn wake_due_clients(&mut self, group: &mut ClientGroup, now: Moment) {
        while let Some(Reverse((moment, client_index))) = self.timers.peek().copied()
            && moment <= now
        {
            self.timers.pop();
            self.step_client(group, client_index, None, now);
        }
    }

    /// Schedules all in-flight operations to be resent. Their outcome is unknown after a connection failure.
    fn retry_in_flight(&mut self) {
        self.outbox.clear();
        let now = self.schedule.clock.now();
        for (client_index, in_flight) in self.in_flight.iter_mut().enumerate().filter(|(_, in_flight)| **in_flight) {
            *in_flight = false;
            self.timers.push(Reverse((now, client_index)));
        }
    }
}

/// Records a rejection. Returns an error if it is not retryable.
pub(crate) fn record_rejection(error: &Error, stats: &mut Stats) -> Result<(), String> {
    let code = Code::from_i32(error.code);
    let reason = if error.reason.is_empty() { format!("{code:?}") } else { error.reason.clone() };
    stats.record_error(&reason);
    match code {
        Code::InvalidArgument | Code::FailedPrecondition | Code::Unimplemented => Err(error.message.clone()),
        _ => Ok(()),
    }
}
