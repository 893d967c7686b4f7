//! The fake's responses, event log and watches.

use std::sync::{Arc, Weak};

use leasehold_proto::v1::watch_request::Target;
use leasehold_proto::v1::{self, Revision, WatchEvent, answer::Answer};
use tonic::Code;

use crate::connection::stream::Stream;

/// The destination of the responses to one operation.
#[derive(Debug, Clone)]
pub(super) struct Responder {
    stream: Weak<Stream>,
    id: u64,
}

impl Responder {
    pub(super) fn new(stream: &Arc<Stream>, id: u64) -> Self {
        Self { stream: Arc::downgrade(stream), id }
    }

    pub(super) fn send(&self, answer: Answer) {
        if let Some(stream) = self.stream.upgrade() {
            let answers = vec![v1::Answer { id: self.id, answer: Some(answer) }];
            stream.deliver(v1::ConnectResponse { answers, leader: None });
        }
    }
}

pub(super) fn rejection(code: Code, reason: &str, field: &str, problem: &str) -> Box<v1::Error> {
    let (reason, field, message) = (reason.to_owned(), field.to_owned(), format!("{field}: {problem}"));
    Box::new(v1::Error { code: code.into(), reason, field, message, ..Default::default() })
}

/// All events since the fake was created, so that a watch never has a gap. Each event has its own revision index.
#[derive(Debug, Default)]
pub(super) struct EventLog {
    events: Vec<WatchEvent>,
    watches: Vec<(Option<Target>, Responder)>,
}

impl EventLog {
    pub(super) fn revision(&self) -> u64 {
        self.events.len() as u64
    }

    pub(super) fn publish(&mut self, mut event: WatchEvent) {
        event.revision = Some(Revision { index: self.revision() + 1, ordinal: 0 });
        for (_, responder) in self.watches.iter().filter(|(target, _)| matches(target.as_ref(), &event)) {
            responder.send(Answer::Watch(v1::WatchResponse { events: vec![event.clone()], ..Default::default() }));
        }
        self.events.push(event);
    }

    pub(super) fn find_last(&self, is_match: impl Fn(&WatchEvent) -> bool) -> Option<&WatchEvent> {
        self.events.iter().rfind(|event| is_match(event))
    }

    /// Returns the first response of the new watch.
    pub(super) fn start_watch(&mut self, request: v1::WatchRequest, responder: Responder) -> v1::WatchResponse {
        let from = request.after.unwrap_or(Revision { index: self.revision(), ordinal: u32::MAX });
        let later = self.events.iter().skip(usize::try_from(from.index).unwrap_or(usize::MAX));
        let events = later.filter(|event| matches(request.target.as_ref(), event)).cloned().collect();
        self.watches.push((request.target, responder));
        v1::WatchResponse { from: Some(from), events, progress: None }
    }

    pub(super) fn stop_watch(&mut self, id: u64, client: &Responder) {
        self.watches.retain(|(_, watch)| watch.id != id || !watch.stream.ptr_eq(&client.stream));
    }
}

fn matches(target: Option<&Target>, event: &WatchEvent) -> bool {
    match target {
        Some(Target::Name(name)) => event.name == *name,
        Some(Target::Prefix(prefix)) => !event.name.is_empty() && event.name.starts_with(prefix),
        Some(Target::Session(session)) => event.lease == *session,
        None => true,
    }
}
