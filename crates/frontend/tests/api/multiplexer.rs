//! The queueing that a `Connect` stream and a WebSocket share. See also `disconnects`, and the pings in `failover`.

use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1::answer::Answer as Body;
use leasehold_proto::v1::operation::Operation;

use crate::http::client::hold_body;
use crate::http::websocket::WebSocketClient;
use crate::server::{Server, acquire_request, expect_granted};
use crate::stream::ConnectStream;

#[tokio::test]
async fn every_request_gets_its_response_even_if_the_message_exceeds_the_capacity() {
    const REQUESTS: u64 = 500;
    for stream_operations_max in [2, FrontendOptions::default().stream_operations_max] {
        let server = Server::start_with(FrontendOptions { stream_operations_max, ..FrontendOptions::default() }).await;
        let (mut stream, mut socket) = (ConnectStream::open(&server).await, WebSocketClient::open(&server).await);
        let acquire = |id| (id, Operation::Acquire(acquire_request(&format!("stream {id}"), None)));
        stream.send((0..REQUESTS).map(acquire).collect()).await;
        socket.send((0..REQUESTS).map(|id| (id, "hold", hold_body(id + 1, &format!("socket {id}"))))).await;
        let held = socket.read_responses(REQUESTS.try_into().unwrap()).await;
        for id in 0..REQUESTS {
            let Body::Acquire(response) = stream.next_response(id).await else { panic!("not an acquire") };
            assert_eq!(expect_granted(response).grants[0].name, format!("stream {id}"));
            assert_eq!(held[&id]["body"]["locks"][0]["name"], format!("socket {id}"));
        }
    }
}
