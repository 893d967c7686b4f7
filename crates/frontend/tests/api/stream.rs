//! The client end of a `Connect` stream.

use std::collections::{HashMap, VecDeque};

use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer as Body;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::operation::Operation as OperationKind;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

use crate::server::{Server, with_timeout};

pub(crate) struct ConnectStream {
    pub(crate) requests: mpsc::Sender<v1::ConnectRequest>,
    pub(crate) responses: Streaming<v1::ConnectResponse>,
    unread_responses: HashMap<u64, VecDeque<Body>>,
}

impl ConnectStream {
    pub(crate) async fn open(server: &Server) -> Self {
        Self::open_with_client(&mut server.lock_client()).await
    }

    /// Opens a stream on an existing client's connection.
    pub(crate) async fn open_with_client(locks: &mut LockServiceClient<Channel>) -> Self {
        let (requests, receiver) = mpsc::channel(64);
        let responses = locks.connect(ReceiverStream::new(receiver)).await.unwrap().into_inner();
        Self { requests, responses, unread_responses: HashMap::new() }
    }

    pub(crate) async fn send(&self, operations: Vec<(u64, OperationKind)>) {
        let operations = operations
            .into_iter()
            .map(|(id, operation)| v1::Operation { id, timeout_ms: 0, operation: Some(operation) })
            .collect();
        self.requests.send(v1::ConnectRequest { operations }).await.unwrap();
    }

    /// Returns the next response to operation `id`, buffering responses to other operations. Only watches have more
    /// than one response.
    pub(crate) async fn next_response(&mut self, id: u64) -> Body {
        loop {
            if let Some(body) = self.unread_responses.get_mut(&id).and_then(VecDeque::pop_front) {
                return body;
            }
            let message = with_timeout(self.responses.message()).await.unwrap().expect("the stream ended");
            for answer in message.answers {
                let body = answer.answer.unwrap();
                let buffered = self.unread_responses.entry(answer.id).or_default();
                assert!(buffered.is_empty() || matches!(buffered.back(), Some(Body::Watch(_))), "duplicate response");
                buffered.push_back(body);
            }
        }
    }

    /// Sends a ping and returns its response. No other operation may be in flight.
    pub(crate) async fn ping(&mut self) -> Option<Body> {
        self.requests.send(v1::ConnectRequest { operations: vec![v1::Operation::default()] }).await.unwrap();
        let mut message = with_timeout(self.responses.message()).await.unwrap().expect("the stream ended");
        assert_eq!((message.answers.len(), message.answers[0].id), (1, 0));
        message.answers.remove(0).answer
    }

    pub(crate) async fn next_error(&mut self, id: u64) -> v1::Error {
        match self.next_response(id).await {
            Body::Error(error) => error,
            other => panic!("not an error: {other:?}"),
        }
    }

    /// Returns the number of buffered responses to operation `id`.
    pub(crate) fn unread_count(&self, id: u64) -> usize {
        self.unread_responses.get(&id).map_or(0, VecDeque::len)
    }
}
