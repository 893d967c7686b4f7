//! Watches on a `Connect` stream, which must not block its other operations.

use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer as Body;
use leasehold_proto::v1::operation::Operation as OperationKind;
use leasehold_proto::v1::watch_request::Target;
use tokio::sync::mpsc;
use tonic::Code;

use crate::server::{Server, eventually, with_timeout};
use crate::stream::ConnectStream;

fn watch_operation(name: &str) -> OperationKind {
    OperationKind::Watch(v1::WatchRequest { target: Some(Target::Name(name.into())), ..Default::default() })
}

impl ConnectStream {
    /// Starts a watch and returns its starting revision.
    async fn start_watch(&mut self, id: u64, name: &str) -> v1::Revision {
        self.send(vec![(id, watch_operation(name))]).await;
        self.watch_response(id).await.from.expect("no start revision in the first message")
    }

    async fn watch_response(&mut self, id: u64) -> v1::WatchResponse {
        match self.next_response(id).await {
            Body::Watch(response) => response,
            other => panic!("not a watch response: {other:?}"),
        }
    }

    async fn next_events(&mut self, id: u64) -> Vec<v1::WatchEvent> {
        loop {
            let response = self.watch_response(id).await;
            if !response.events.is_empty() {
                return response.events;
            }
        }
    }
}

#[tokio::test]
async fn watch_streams_events_until_stopped() {
    let server = Server::start().await;
    let mut stream = ConnectStream::open(&server).await;
    stream.start_watch(7, "a").await;
    let (grant, _) = server.hold_lock("a").await;
    assert_eq!(stream.next_events(7).await[0].token, grant.token);
    server.release("a", grant.token).await;
    assert_eq!(stream.next_events(7).await[0].r#type(), v1::EventType::Released);

    stream.send(vec![(8, OperationKind::StopWatch(7))]).await;
    let stopped = stream.next_error(7).await;
    assert_eq!((stopped.code, stopped.reason.as_str()), (Code::Cancelled.into(), "WATCH_STOPPED"));
    server.hold_lock("a").await;
    let get = OperationKind::Get(v1::GetRequest { name: "a".into(), ..Default::default() });
    stream.send(vec![(9, get)]).await;
    assert!(matches!(stream.next_response(9).await, Body::Get(_)));
    assert_eq!((stream.unread_count(7), stream.unread_count(8)), (0, 0), "no further messages for either");

    // The id can be reused.
    let from = stream.start_watch(7, "b").await;
    assert!(from.index > 0);
    let (grant, _) = server.hold_lock("b").await;
    assert_eq!(stream.next_events(7).await[0].token, grant.token);
}

#[tokio::test]
async fn stop_watch_with_non_watch_id_is_ignored() {
    let server = Server::start().await;
    server.hold_lock("a").await;
    let mut stream = ConnectStream::open(&server).await;
    stream.send(vec![(1, OperationKind::Acquire(crate::server::acquire_request("a", Some(30_000))))]).await;
    eventually("queued", || server.queue_length("a") == 1).await;
    stream
        .send(vec![(2, OperationKind::StopWatch(1)), (3, OperationKind::StopWatch(99)), (3, watch_operation("b"))])
        .await;
    assert!(stream.watch_response(3).await.from.is_some());
    assert_eq!((server.queue_length("a"), stream.unread_count(1)), (1, 0));
}

#[tokio::test]
async fn invalid_and_excess_watches_do_not_affect_others() {
    let options = FrontendOptions { stream_watches_max: 2, watch_events_max: 4, ..FrontendOptions::default() };
    let server = Server::start_with(options).await;
    let mut stream = ConnectStream::open(&server).await;
    stream.start_watch(1, "a").await;
    stream.send(vec![(2, watch_operation(""))]).await;
    assert_eq!(stream.next_error(2).await.field, "name");
    stream.start_watch(2, "b").await;
    stream.send(vec![(3, watch_operation("c")), (1, watch_operation("c"))]).await;
    let surplus = stream.next_error(3).await;
    assert_eq!((surplus.code, surplus.field.as_str()), (Code::ResourceExhausted.into(), "stream_watches_max"));
    assert_eq!(stream.next_error(1).await.reason, "DUPLICATE_OPERATION");
    for i in 0..8 {
        server.hold_lock(&format!("lock-{i}")).await;
    }
    stream.send(vec![(4, OperationKind::StopWatch(2))]).await;
    assert_eq!(stream.next_error(2).await.reason, "WATCH_STOPPED");
    let after = Some(v1::Revision { index: 1, ordinal: 0 });
    stream.send(vec![(2, OperationKind::Watch(v1::WatchRequest { after, ..Default::default() }))]).await;
    let gone = stream.next_error(2).await;
    assert_eq!((gone.code, gone.reason.as_str()), (Code::OutOfRange.into(), "REVISION_GONE"));
    assert!(gone.revision.is_some_and(|oldest| oldest.index > 1), "{gone:?}");
    let (grant, _) = server.hold_lock("a").await;
    assert_eq!(stream.next_events(1).await[0].token, grant.token, "a duplicate does not affect the first watch");
}

#[tokio::test]
async fn stopped_watches_discard_their_backlog() {
    let server = Server::start().await;
    let (grant, _) = server.hold_lock("a").await;
    let mut stream = ConnectStream::open(&server).await;
    let watches = [11, 12, 13];
    for id in watches {
        stream.start_watch(id, "a").await;
    }
    // Produce more data than the connection can buffer.
    for version in 0..700 {
        let value = vec![b'x'; 4_096];
        let set = v1::SetValueRequest { name: "a".into(), token: grant.token, version, value, ..Default::default() };
        assert!(server.lock_client().set_value(set).await.unwrap().into_inner().set);
    }
    let get = OperationKind::Get(v1::GetRequest { name: "a".into(), ..Default::default() });
    stream.send(watches.map(|id| (1, OperationKind::StopWatch(id))).into()).await;
    stream.send(vec![(3, get)]).await;
    for id in watches {
        let mut event_count = 0;
        let error = loop {
            match stream.next_response(id).await {
                Body::Watch(response) => event_count += response.events.len(),
                Body::Error(error) => break error,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(error.reason, "WATCH_STOPPED");
        assert!(event_count < 700, "got {event_count} events");
    }
    assert!(matches!(stream.next_response(3).await, Body::Get(_)));
    assert_eq!(watches.map(|id| stream.unread_count(id)), [0; 3]);
}

#[tokio::test]
async fn busy_watch_does_not_block_responses() {
    let server = Server::start().await;
    let (grant, _) = server.hold_lock("a").await;
    let mut stream = ConnectStream::open(&server).await;
    stream.start_watch(1, "a").await;
    for version in 0..200 {
        let value = vec![b'x'; 4_096];
        let set = v1::SetValueRequest { name: "a".into(), token: grant.token, version, value, ..Default::default() };
        stream.send(vec![(2, OperationKind::SetValue(set))]).await;
        assert!(matches!(stream.next_response(2).await, Body::SetValue(set) if set.set));
    }
    let mut seen = 0;
    while seen < 200 {
        for event in stream.next_events(1).await {
            seen += 1;
            assert_eq!(event.version, seen, "each once, in order");
        }
    }
}

#[tokio::test]
async fn half_closed_stream_still_receives_events() {
    let mut server = Server::start().await;
    let mut stream = ConnectStream::open(&server).await;
    stream.start_watch(1, "a").await;
    let (closed, _) = mpsc::channel(1);
    stream.requests = closed;
    let (grant, _) = server.hold_lock("a").await;
    assert_eq!(stream.next_events(1).await[0].token, grant.token);
    server.stop.cancel();
    assert_eq!(stream.next_error(1).await.reason, "STOPPING");
    assert!(with_timeout(stream.responses.message()).await.unwrap().is_none(), "then the stream ends");
    server.stop_frontend().await;
}
