//! Runs the concurrent calls of one connection: a gRPC `Connect` stream or a WebSocket.
//!
//! - **Queueing.** The requests of a message start in order. The next message is read once all have started.
//! - **Capacity.** At most `stream_operations_max` calls run at once. Waits do not count, because they could otherwise
//!   hold up the renewal or the release that they are waiting for.
//! - **The fast path.** Nearly all calls submit a single command, and allocating a future for each would double their
//!   cost. They share one [`SubmitPipeline`].
//! - **Pings** are not counted as calls, because they would hide the rate and the latency of real ones.
//! - **Releases** that have arrived are executed even after a disconnect (M56).
//!
//! An [`Adapter`] translates the requests and responses of one API. Each API also has its own loop that reads and
//! writes, because they treat a client that does not read differently: a stream keeps running and replaces large
//! responses by errors, whereas a WebSocket pauses and then closes.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use leasehold_consensus::{Completion, SubmitPipeline};
use leasehold_state_machine::Operation;

use crate::auth::ClientContext;
use crate::calls::Calls;
use crate::calls::context::CallTiming;
use crate::calls::locks::WaitRoom;
use crate::error::{CallError, CallResult};

/// Unread bytes that a connection may have even when the node has reached `unread_bytes_max`, so that slow readers do
/// not penalize other clients.
pub(crate) const FAIR_SHARE_BYTES: usize = 64 << 10;

/// Translates the requests of one API into calls, and buffers their responses.
pub(crate) trait Adapter: Sized {
    type Request;
    /// What the adapter needs to build the response to a single command from its outcome.
    type Command: Send + 'static;
    /// The result of a call that runs as a future.
    type Output;

    fn new(calls: &Arc<Calls>) -> Self;

    fn kind(request: &Self::Request) -> RequestKind;

    /// Rejects a request that is not a ping, or starts it with [`Multiplexer::submit`],
    /// [`Multiplexer::submit_release`] or [`Multiplexer::push_future`].
    fn start(&mut self, multiplexer: &mut Multiplexer<Self>, request: Self::Request, time: CallTiming);

    /// Buffers the response to a command, or continues its call with [`Multiplexer::push_future`].
    fn respond_to_command(&mut self, multiplexer: &mut Multiplexer<Self>, completion: Completion<Self::Command>);

    fn respond_to_future(&mut self, client: &ClientContext, output: Self::Output);

    fn respond_to_ping(&mut self, ping: Self::Request, result: CallResult<()>);

    /// Returns the number of buffered responses that count against `stream_operations_max`.
    fn unsent_count(&self) -> usize;

    /// Returns whether a command must run to its outcome after a disconnect. Must be true for a release.
    fn outlives_connection(command: &Self::Command) -> bool;

    /// Handles the outcome of a command whose response can no longer be delivered.
    fn abandon(completion: Completion<Self::Command>);
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Ping,
    Release,
    Other,
}

/// What [`Multiplexer::wait_for_results`] found. It must be passed to [`Multiplexer::respond`].
#[must_use]
pub(crate) enum Results<T> {
    /// The outcomes are in `Multiplexer::completions`.
    Commands,
    Future {
        output: T,
        was_wait: bool,
    },
}

pub(crate) struct Multiplexer<A: Adapter> {
    pub(crate) calls: Arc<Calls>,
    pub(crate) client: ClientContext,
    /// Requests that have been read but not started.
    queued: std::vec::IntoIter<A::Request>,
    submissions: SubmitPipeline<A::Command>,
    /// Number of commands in `submissions` that outlive the connection.
    outliving_count: usize,
    completions: Vec<Completion<A::Command>>,
    futures: FuturesUnordered<CallFuture<A::Output>>,
    /// Number of waits in `futures`.
    wait_count: usize,
}

impl<A: Adapter> Multiplexer<A> {
    pub(crate) fn new(calls: Arc<Calls>, client: ClientContext) -> Self {
        Self {
            queued: Vec::new().into_iter(),
            submissions: calls.context.node().new_pipeline(),
            outliving_count: 0,
            completions: Vec::new(),
            futures: FuturesUnordered::new(),
            wait_count: 0,
            calls,
            client,
        }
    }

    pub(crate) fn queued_count(&self) -> usize {
        self.queued.len()
    }

    pub(crate) fn wait_count(&self) -> usize {
        self.wait_count
    }

    /// Applies `stream_waits_max`, multiplied by `factor`. A call without room does not count as a wait.
    pub(crate) fn room_to_wait(&self, factor: usize) -> WaitRoom {
        let max = self.calls.context.options().stream_waits_max;
        let is_full = self.wait_count >= max.saturating_mul(factor);
        WaitRoom::of(&if is_full { Err(CallError::LimitReached { limit: "stream_waits_max", max }) } else { Ok(()) })
    }

    /// Returns whether the adapter has received the result of every request.
    pub(crate) fn is_idle(&self) -> bool {
        self.queued_count() == 0 && self.submissions.is_empty() && self.futures.is_empty()
    }

    /// Returns whether the next message may be read.
    pub(crate) fn can_read(&self, adapter: &A) -> bool {
        self.queued_count() == 0 && self.has_capacity(adapter)
    }

    /// Returns whether [`Self::start_queued`] would start a request.
    pub(crate) fn can_start(&self, adapter: &A) -> bool {
        self.queued_count() > 0 && self.has_capacity(adapter)
    }

    fn has_capacity(&self, adapter: &A) -> bool {
        let count = self.submissions.len() + self.futures.len() - self.wait_count + adapter.unsent_count();
        count < self.calls.context.options().stream_operations_max
    }

    /// Queues the requests of a message.
    pub(crate) fn enqueue(&mut self, requests: Vec<A::Request>) {
        debug_assert_eq!(self.queued_count(), 0, "a message is read only after all earlier requests have started");
        self.queued = requests.into_iter();
    }

    pub(crate) fn discard_queued(&mut self) {
        self.queued = Vec::new().into_iter();
    }

    /// Starts up to `count_max` queued requests, as far as there is capacity.
    pub(crate) fn start_queued(&mut self, adapter: &mut A, count_max: usize) {
        if !self.can_start(adapter) {
            return;
        }
        let time = CallTiming::start(None, self.calls.context.options());
        for _ in 0..count_max {
            let Some(request) = self.queued.next() else { return };
            match A::kind(&request) {
                RequestKind::Ping => adapter.respond_to_ping(request, self.calls.context.ping()),
                RequestKind::Release | RequestKind::Other => adapter.start(self, request, time),
            }
            if !self.can_start(adapter) {
                return;
            }
        }
    }

    /// Starts a call that is a single command and needs no audit line.
    #[inline]
    pub(crate) fn submit(&mut self, command: A::Command, operation: Operation, time: CallTiming) {
        self.outliving_count += usize::from(A::outlives_connection(&command));
        self.submissions.submit(command, self.client.principal, operation, time.deadline());
    }

    /// Starts a release, with an audit line if it ends the grant of another principal.
    #[inline]
    pub(crate) fn submit_release(&mut self, command: A::Command, release: Operation, time: CallTiming) {
        debug_assert!(A::outlives_connection(&command));
        if !self.calls.context.may_override_owner(&self.client, &release) {
            return self.submit(command, release, time);
        }
        self.outliving_count += 1;
        self.submissions.track(command, self.calls.context.spawn_audited(self.client, release, time.deadline()));
    }

    /// Starts a call that needs more than a single command. A disconnect drops it. The adapter must limit the number of
    /// waits, which are the calls that may last until another client acts.
    pub(crate) fn push_future(&mut self, is_wait: bool, future: BoxFuture<'static, A::Output>) {
        self.wait_count += usize::from(is_wait);
        self.futures.push(CallFuture { future, is_wait });
    }

    /// Waits until a command or a future has finished. Cancel safe. Never returns if no call is running.
    pub(crate) async fn wait_for_results(&mut self) -> Results<A::Output> {
        let has_commands = !self.submissions.is_empty();
        let mut completed = pin!(self.submissions.wait_for_completions(&mut self.completions));
        poll_fn(|context| {
            if has_commands && completed.as_mut().poll(context).is_ready() {
                Poll::Ready(Results::Commands)
            } else if self.futures.is_empty() {
                Poll::Pending
            } else {
                self.futures.poll_next_unpin(context).map(|results| results.expect("there is a future"))
            }
        })
        .await
    }

    /// Passes results to the adapter.
    pub(crate) fn respond(&mut self, adapter: &mut A, results: Results<A::Output>) {
        match results {
            Results::Commands => {
                let mut completions = std::mem::take(&mut self.completions);
                for completion in completions.drain(..) {
                    self.outliving_count -= usize::from(A::outlives_connection(&completion.0));
                    adapter.respond_to_command(self, completion);
                }
                self.completions = completions;
            }
            Results::Future { output, was_wait } => {
                self.wait_count -= usize::from(was_wait);
                adapter.respond_to_future(&self.client, output);
            }
        }
    }

    /// Passes the results of all futures that have finished to the adapter, so that their responses share a message.
    pub(crate) fn respond_to_finished_futures(&mut self, adapter: &mut A) {
        while !self.futures.is_empty()
            && let Some(Some(results)) = self.futures.next().now_or_never()
        {
            self.respond(adapter, results);
        }
    }

    /// Ends a connection whose responses can no longer be delivered.
    ///
    /// A process that exits sends its last releases and disconnects without waiting. The releases among the queued and
    /// the `unread` requests are therefore still executed. They all start at once, so the caller must bound `unread`.
    pub(crate) async fn finish(mut self, adapter: A, unread: impl IntoIterator<Item = A::Request>) {
        // Dropping an acquire, or its unsent response, cancels it.
        self.futures.clear();
        drop(adapter);
        // This adapter only collects the responses to invalid releases.
        let mut adapter = A::new(&self.calls);
        let time = CallTiming::start(None, self.calls.context.options());
        for request in std::mem::take(&mut self.queued).chain(unread) {
            if A::kind(&request) == RequestKind::Release {
                adapter.start(&mut self, request, time);
            }
        }
        while self.outliving_count > 0 {
            self.submissions.wait_for_completions(&mut self.completions).await;
            for completion in self.completions.drain(..) {
                self.outliving_count -= usize::from(A::outlives_connection(&completion.0));
                A::abandon(completion);
            }
        }
    }
}

struct CallFuture<T> {
    future: BoxFuture<'static, T>,
    is_wait: bool,
}

impl<T> Future for CallFuture<T> {
    type Output = Results<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Results<T>> {
        let output = ready!(self.future.as_mut().poll(context));
        Poll::Ready(Results::Future { output, was_wait: self.is_wait })
    }
}
