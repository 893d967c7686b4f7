//! Keeps the stream to one endpoint open.

use std::sync::Arc;
use std::time::Duration;

use leasehold_platform::net::AuthChannel;
use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::error::is_access_denied;
use crate::options::ClientOptions;
use crate::runtime::sleep;
use crate::wire::backoff::Backoff;
use crate::wire::endpoints::{Endpoints, LiveStream};
use crate::wire::error_messages;
use crate::wire::stream::Stream;
use crate::wire::transport::{self, InboundStream};

/// How often to check the liveness of a stream that has calls in flight.
const LIVENESS_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The node is pinged after this long without a response.
const PING_IDLE_THRESHOLD: Duration = Duration::from_millis(500);
/// A node that does not respond to a ping within this time is considered dead or hung.
const PING_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Keeps the stream to a configured endpoint open, reconnecting as needed, until `stop` is cancelled.
pub(crate) async fn maintain_stream(
    endpoints: Arc<Endpoints>,
    index: usize,
    options: ClientOptions,
    stop: CancellationToken,
) {
    let mut backoff = Backoff::new();
    loop {
        let (stream, operations) = Stream::new(index, options.observer.clone());
        let opened = tokio::select! {
            () = stop.cancelled() => return,
            opened = open_stream(&endpoints, index, &options, operations) => opened,
        };
        match opened {
            Ok((inbound, channel)) => {
                backoff.reset();
                let live = LiveStream { stream: Arc::new(stream), channel: Some(channel) };
                run_stream(&endpoints, live, inbound, &options, &stop).await;
            }
            Err(problem) => endpoints.record_failure(index, problem),
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(backoff.next_delay()) => {}
        }
    }
}

/// Opens the stream to a configured endpoint. The cached IP address of its host name may be stale, and now belong to
/// another cluster. The client therefore accepts a different cluster only after a fresh DNS lookup.
async fn open_stream(
    endpoints: &Endpoints,
    index: usize,
    options: &ClientOptions,
    operations: mpsc::Receiver<v1::Operation>,
) -> Result<(InboundStream, AuthChannel), String> {
    let address = endpoints.address(index);
    let opened = transport::open_stream(&options.dialer, &address, options.connect_timeout, operations).await?;
    if endpoints.check_or_set_cluster_id(opened.0.cluster_id.as_ref()) {
        return Ok(opened);
    }
    options.dialer.look_up(&address).await.map_err(|why| format!("the node belongs to another cluster; {why}"))?;
    endpoints.clear_cluster_id();
    Err("the node belongs to another cluster".to_owned())
}

/// Makes a stream available to callers until it ends or `stop` is cancelled.
pub(crate) async fn run_stream(
    endpoints: &Endpoints,
    live: LiveStream,
    inbound: InboundStream,
    options: &ClientOptions,
    stop: &CancellationToken,
) {
    let stream = live.stream.clone();
    let index = stream.endpoint;
    endpoints.record_connected(index, live);
    let problem = tokio::select! {
        () = stop.cancelled() => "the client is closed".to_owned(),
        problem = receive_loop(endpoints, &stream, inbound, options) => problem,
    };
    tracing::debug!(endpoint = endpoints.address(index), problem, "stream ended");
    endpoints.demote(index);
    endpoints.record_failure(index, problem);
    stream.close();
}

/// Delivers responses until the stream ends or the node stops responding. Returns the reason.
async fn receive_loop(
    endpoints: &Endpoints,
    stream: &Stream,
    inbound: InboundStream,
    options: &ClientOptions,
) -> String {
    let InboundStream { mut responses, bearer, .. } = inbound;
    let clock = &options.clock;
    let mut last_response_at = clock.now();
    let mut ping_sent_at = None;
    loop {
        let busy = stream.is_busy();
        tokio::select! {
            biased;
            frame = responses.message() => match frame {
                Ok(Some(mut frame)) if frame.answers.iter().any(is_denied) && bearer.is_replaced() => {
                    // The denied operations had no effect. Discard their responses, so that the callers retry on a
                    // stream with the new token.
                    frame.answers.retain(|answer| !is_denied(answer));
                    stream.deliver(frame);
                    return "the client's access token changed".to_owned();
                }
                Ok(Some(frame)) => {
                    if let Some(is_leader) = frame.leader.filter(|_| options.dialer.prefers_leader()) {
                        endpoints.record_role(stream.endpoint, is_leader);
                    }
                    stream.deliver(frame);
                    last_response_at = clock.now();
                    ping_sent_at = None;
                }
                Ok(None) => return "the node ended the stream".to_owned(),
                Err(status) => return error_messages::describe_status(&status),
            },
            () = stream.wait_until_closed() => return "the stream is no longer needed".to_owned(),
            () = stream.wait_until_busy(), if !busy => {
                // Restart the timer, because silence on an idle stream does not indicate a failure.
                last_response_at = clock.now();
                ping_sent_at = None;
            }
            () = sleep(LIVENESS_CHECK_INTERVAL), if busy => {
                let now = clock.now();
                match ping_sent_at {
                    Some(sent) if now.since(sent) >= PING_TIMEOUT => {
                        return format!("no response for {:?}", now.since(last_response_at));
                    }
                    Some(_) => {}
                    None if now.since(last_response_at) >= PING_IDLE_THRESHOLD => {
                        stream.ping(&options.namespace);
                        ping_sent_at = Some(now);
                    }
                    None => {}
                }
            }
        }
    }
}

fn is_denied(answer: &v1::Answer) -> bool {
    matches!(&answer.answer, Some(Answer::Error(error)) if is_access_denied(error))
}
