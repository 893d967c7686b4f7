//! An in-memory replacement for a cluster, for users' unit tests.
//!
//! The real client runs on top of it: only the far end of its stream is replaced. The contract in
//! `tests/clients` runs the same scenarios against the fake and against a node.

mod calls;
mod events;
mod queue;
mod response;
mod state;
mod validate;

use std::sync::{Arc, Weak};

use leasehold_proto::v1::{self, LossReason};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

use self::events::Responder;
use self::state::State;
use crate::api::client::Client;
use crate::clock::{Clock, Moment};
use crate::connection::Connection;
use crate::connection::stream::Stream;
use crate::hold::inner::ClientInner;
use crate::ids::Token;
use crate::loss::Loss;
use crate::options::ClientOptions;
use crate::runtime::sleep;

const FORCE_RELEASE_NOTE: &str = "by the test";

/// An in-memory cluster for unit tests. Its clients are ordinary [`Client`]s that open no sockets. It is cheap to
/// clone.
///
/// It has one namespace and no access control, and limits each request as a cluster does by default. Its clock
/// is tokio's, so a test with paused time need not wait for a timeout or a minimum hold.
#[derive(Debug, Clone)]
pub struct Fake(Arc<FakeInner>);

#[derive(Debug)]
struct FakeInner {
    clock: Clock,
    state: Mutex<State>,
    /// When the next lease, wait, reservation or lock delay ends.
    next_deadline: watch::Sender<Option<Moment>>,
    clients: Mutex<Vec<Weak<ClientInner>>>,
}

impl Fake {
    /// Returns a cluster in which every lock is free.
    #[must_use]
    pub fn new() -> Self {
        let clock = Clock::tokio();
        let state = Mutex::new(State::new(clock.now()));
        Self(Arc::new(FakeInner { clock, state, next_deadline: watch::Sender::new(None), clients: Mutex::default() }))
    }

    /// Returns a new client with this owner label. The clients of one fake compete for the same locks.
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime.
    pub fn client(&self, owner: impl Into<String>) -> Client {
        let options = ClientOptions { owner: owner.into(), clock: self.0.clock.clone(), ..ClientOptions::new([""; 0]) };
        let (stream, operations) = Stream::new(0, String::new(), None);
        let stream = Arc::new(stream);
        let inner = ClientInner::new(Connection::with_stream(options, stream.clone()));
        let (fake, stop) = (self.clone(), inner.stop_token.clone());
        inner.spawner.spawn(async move {
            stop.run_until_cancelled(fake.serve(&stream, operations)).await;
            stream.close();
        });
        self.0.clients.lock().push(Arc::downgrade(&inner));
        Client::from_inner(inner)
    }

    /// Grants the lock exclusively to another owner until [`Fake::make_free`]. Its current holders lose it.
    pub fn make_busy(&self, name: &str) {
        self.update(|state| {
            self.force_release(state, name);
            state.grant_to_other_owner(name);
        });
    }

    /// Undoes [`Fake::make_busy`], and ends the lock's reservations and lock delay. Other holders keep the lock.
    pub fn make_free(&self, name: &str) {
        self.update(|state| state.make_free(name));
    }

    /// Force-releases the lock from all its holders. Their guards report the loss as soon as this call returns. Returns
    /// whether the lock had a holder.
    pub fn lose(&self, name: &str) -> bool {
        self.update(|state| self.force_release(state, name))
    }

    fn force_release(&self, state: &mut State, name: &str) -> bool {
        let tokens = state.end_grants(|grant| grant.name == name, LossReason::Forced, FORCE_RELEASE_NOTE);
        for client in self.0.clients.lock().iter().filter_map(Weak::upgrade) {
            for token in tokens.iter().copied().map(Token) {
                if let Some(grants) = client.task_locks.find(token) {
                    grants.mark_lost(token, Loss::from_reason(LossReason::Forced, FORCE_RELEASE_NOTE));
                }
            }
        }
        !tokens.is_empty()
    }

    /// Applies `change` at the current time, and grants the locks that have become available.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.state.lock();
        state.advance_to(self.0.clock.now());
        let result = change(&mut state);
        state.grant_queued();
        self.0.next_deadline.send_replace(state.next_deadline());
        result
    }

    async fn serve(&self, stream: &Arc<Stream>, mut operations: mpsc::Receiver<v1::Operation>) {
        let mut next_deadline = self.0.next_deadline.subscribe();
        loop {
            let due_in = next_deadline.borrow_and_update().map(|deadline| deadline.since(self.0.clock.now()));
            tokio::select! {
                biased;
                // The fake's streams have no liveness check, so they need no response to a ping.
                Some(v1::Operation { id, operation, .. }) = operations.recv() => if let Some(operation) = operation {
                    self.update(|state| state.handle(operation, Responder::new(stream, id)));
                },
                _ = next_deadline.changed() => {}
                () = sleep(due_in.unwrap_or_default()), if due_in.is_some() => self.update(|_| ()),
            }
        }
    }
}

impl Default for Fake {
    fn default() -> Self {
        Self::new()
    }
}
