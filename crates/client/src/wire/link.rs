//! Keeps the stream to one endpoint open.

use std::sync::Arc;
use std::time::Duration;

use leasehold_platform::net::NamedChannel;
use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::error::is_denial;
use crate::options::ClientOptions;
use crate::runtime::sleep;
use crate::wire::backoff::Backoff;
use crate::wire::endpoints::{Endpoints, Live};
use crate::wire::failure;
use crate::wire::stream::Stream;
use crate::wire::transport::{self, Inbound};

/// How often to look at a stream with work under way.
const LIVENESS_TICK: Duration = Duration::from_millis(250);
/// After this silence, the node is asked for a sign of life.
const SILENCE_MAX: Duration = Duration::from_millis(500);
/// If a ping has no answer after this time, the node is gone or stopped.
const PING_ANSWER_MAX: Duration = Duration::from_millis(1_500);

/// Keeps the stream of a configured endpoint open until `stop`.
pub(crate) async fn keep_open(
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
            opened = open(&endpoints, index, &options, operations) => opened,
        };
        match opened {
            Ok((inbound, channel)) => {
                backoff.reset();
                let live = Live { stream: Arc::new(stream), channel: Some(channel) };
                hold(&endpoints, live, inbound, &options, &stop).await;
            }
            Err(problem) => endpoints.failed(index, problem),
        }
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(backoff.step()) => {}
        }
    }
}

/// Opens the stream of a configured endpoint. Its name may lead elsewhere by now, and its last known address may be that
/// of another cluster. So the client goes to another cluster than before only if name servers confirm the address.
async fn open(
    endpoints: &Endpoints,
    index: usize,
    options: &ClientOptions,
    operations: mpsc::Receiver<v1::Operation>,
) -> Result<(Inbound, NamedChannel), String> {
    let address = endpoints.address(index);
    let opened = transport::open(&options.dialer, &address, options.connect_timeout, operations).await?;
    if endpoints.is_of_cluster(opened.0.cluster.as_ref()) {
        return Ok(opened);
    }
    options.dialer.look_up(&address).await.map_err(|why| format!("the node belongs to another cluster; {why}"))?;
    endpoints.leave_cluster();
    Err("the node belongs to another cluster".to_owned())
}

/// Offers a stream to callers until it ends, or until `stop`.
pub(crate) async fn hold(
    endpoints: &Endpoints,
    live: Live,
    inbound: Inbound,
    options: &ClientOptions,
    stop: &CancellationToken,
) {
    let stream = live.stream.clone();
    let index = stream.endpoint;
    endpoints.opened(index, live);
    let problem = tokio::select! {
        () = stop.cancelled() => "the client is closed".to_owned(),
        problem = pump(endpoints, &stream, inbound, options) => problem,
    };
    tracing::debug!(endpoint = endpoints.address(index), problem, "stream ended");
    endpoints.demote(index);
    endpoints.failed(index, problem);
    stream.end();
}

/// Delivers answers until the stream ends or the node gives no sign of life. Returns which of them happened.
async fn pump(endpoints: &Endpoints, stream: &Stream, inbound: Inbound, options: &ClientOptions) -> String {
    let Inbound { mut answers, bearer, .. } = inbound;
    let clock = &options.clock;
    let mut heard = clock.now();
    let mut pinged = None;
    loop {
        let busy = stream.is_busy();
        tokio::select! {
            biased;
            frame = answers.message() => match frame {
                Ok(Some(mut frame)) if frame.answers.iter().any(is_denied) && bearer.is_replaced() => {
                    // Nothing was done. Without an answer, the callers ask again, on a stream with the new token.
                    frame.answers.retain(|answer| !is_denied(answer));
                    stream.deliver(frame);
                    return "the client's access token changed".to_owned();
                }
                Ok(Some(frame)) => {
                    if let Some(is_leader) = frame.leader.filter(|_| options.dialer.prefers_leader()) {
                        endpoints.record_role(stream.endpoint, is_leader);
                    }
                    stream.deliver(frame);
                    heard = clock.now();
                    pinged = None;
                }
                Ok(None) => return "the node ended the stream".to_owned(),
                Err(status) => return failure::status_text(&status),
            },
            () = stream.has_ended() => return "the stream is no longer needed".to_owned(),
            () = stream.becomes_busy(), if !busy => {
                // Before this, nothing was asked. So the silence says nothing about the node.
                heard = clock.now();
                pinged = None;
            }
            () = sleep(LIVENESS_TICK), if busy => {
                let now = clock.now();
                match pinged {
                    Some(sent) if now.since(sent) >= PING_ANSWER_MAX => {
                        return format!("no response for {:?}", now.since(heard));
                    }
                    Some(_) => {}
                    None if now.since(heard) >= SILENCE_MAX => {
                        stream.ping(&options.namespace);
                        pinged = Some(now);
                    }
                    None => {}
                }
            }
        }
    }
}

fn is_denied(answer: &v1::Answer) -> bool {
    matches!(&answer.answer, Some(Answer::Error(error)) if is_denial(error))
}
