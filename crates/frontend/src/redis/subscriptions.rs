//! The subscriptions of one connection: it is told which locks become free.
//!
//! Some lock libraries publish a release on a channel, so that waiting clients need not poll. Nodes pass on no messages
//! of clients. But every node learns of each release, through any node or API, and of locks that run out. It tells its
//! subscribers, in the form of the message that they wait for.
//!
//! It also tells clients of Sentinel when they should go to another node.

use std::future::pending;

use bytes::Bytes;
use leasehold_proto::v1::{EventType, WatchEvent, WatchRequest};
use leasehold_redis::{Reply, Subscription};

use super::errors::Failure;
use super::sentinel::{Asker, SWITCH_CHANNEL, Switches};
use super::server::RedisServer;
use crate::auth::Caller;
use crate::calls::{CallTime, Watch};
use crate::error::CallError;

/// The most channels and patterns of a connection.
const SUBSCRIBED_MAX: usize = 128;
/// The longest channel or pattern, in bytes.
const CHANNEL_BYTES_MAX: usize = 1024;
/// Channels of Sentinel that do not begin with a sign, as clients name them.
const OTHER_EVENTS: [&[u8]; 3] = [b"fix-slave-config", b"failover-end", b"failover-end-for-timeout"];

/// The channels and patterns of one connection.
#[derive(Default)]
pub(super) struct Subscriptions {
    subscribed: Vec<Channel>,
    /// Watches the client's namespace while there are subscriptions to releases.
    watcher: Option<Watch>,
    /// Follows the client's master while there are subscriptions to that.
    switches: Option<Switches>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Channel {
    name: Bytes,
    is_pattern: bool,
}

impl Subscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.subscribed.is_empty()
    }

    /// Refuses more subscriptions than a connection may have.
    pub(super) fn check(&self, Subscription { begins, names, .. }: &Subscription) -> Result<(), Failure> {
        let problem = match () {
            () if !begins => return Ok(()),
            () if names.iter().any(|name| name.len() > CHANNEL_BYTES_MAX) => {
                format!("a channel name can be at most {CHANNEL_BYTES_MAX} bytes long")
            }
            () if self.subscribed.len() + names.len() > SUBSCRIBED_MAX => {
                format!("a connection can subscribe to at most {SUBSCRIBED_MAX} channels")
            }
            () => return Ok(()),
        };
        Err(Failure::refused("channel", problem))
    }

    /// Watches a namespace, for subscriptions to releases.
    pub(super) async fn watch(
        &mut self,
        server: &RedisServer,
        caller: Caller,
        namespace: &str,
        time: CallTime,
    ) -> Result<(), Failure> {
        if self.watcher.is_none() {
            let request = WatchRequest { namespace: namespace.to_owned(), ..Default::default() };
            self.watcher = Some(server.calls().watch(request, time, caller).await?);
        }
        Ok(())
    }

    /// Begins or ends subscriptions. The client is told of each release, and of each change of its master, after the
    /// reply.
    pub(super) async fn change(&mut self, server: &RedisServer, asker: Asker, command: &Subscription) -> Reply {
        let Subscription { begins, is_pattern, names } = command;
        // Without names, it ends all subscriptions of its kind. There is a reply even if there are none.
        let mut names: Vec<Option<Bytes>> = names.iter().cloned().map(Some).collect();
        if names.is_empty() {
            let of_kind = self.subscribed.iter().filter(|channel| channel.is_pattern == *is_pattern);
            names = of_kind.map(|channel| Some(channel.name.clone())).collect();
        }
        if names.is_empty() {
            names.push(None);
        }
        let replies = names.into_iter().map(|name| self.change_one(command, name)).collect();
        if !self.subscribed.iter().any(Channel::tells_switches) {
            self.switches = None;
        } else if *begins && self.switches.is_none() {
            self.switches = Some(Switches::follow(server.nodes(), asker).await);
        }
        if self.subscribed.is_empty() {
            self.watcher = None;
        }
        Reply::Several(replies)
    }

    fn change_one(&mut self, command: &Subscription, name: Option<Bytes>) -> Reply {
        if let Some(name) = &name {
            // A copy, so that the buffer that it was read into is not kept as long as the connection.
            let channel = Channel { name: Bytes::copy_from_slice(name), is_pattern: command.is_pattern };
            self.subscribed.retain(|other| *other != channel);
            self.subscribed.extend(command.begins.then_some(channel));
        }
        let count = i64::try_from(self.subscribed.len()).unwrap_or(i64::MAX);
        Reply::Push(vec![Reply::text(command.name()), name.map_or(Reply::Nil, Reply::Bulk), Reply::Integer(count)])
    }

    /// The next messages. Never resolves without subscriptions. No message is lost if the future is dropped before it
    /// resolves. An error: releases may have been missed, and the client must subscribe again.
    pub(super) async fn next(&mut self) -> Result<Reply, CallError> {
        let Self { subscribed, watcher, switches } = self;
        loop {
            let messages: Vec<Reply> = tokio::select! {
                freed = freed(watcher) => {
                    let freed = freed?;
                    freed.iter().flat_map(|lock| subscribed.iter().filter_map(|channel| channel.freed(lock))).collect()
                }
                switch = switched(switches) => {
                    subscribed.iter().filter_map(|channel| channel.switched(&switch)).collect()
                }
            };
            if !messages.is_empty() {
                return Ok(Reply::Several(messages));
            }
        }
    }
}

/// The next locks that became free. Never resolves without a watch.
async fn freed(watcher: &mut Option<Watch>) -> Result<Vec<String>, CallError> {
    let Some(watcher) = watcher else { return pending().await };
    let response = watcher.next().await?;
    Ok(response.events.into_iter().filter(is_release).map(|event| event.name).collect())
}

fn is_release(event: &WatchEvent) -> bool {
    use EventType::{Expired, ForceReleased, Lost, Released};
    matches!(event.r#type(), Released | Expired | ForceReleased | Lost)
}

/// The next change of the client's master. Never resolves if it does not follow that.
async fn switched(switches: &mut Option<Switches>) -> String {
    match switches {
        Some(switches) => switches.next().await,
        None => pending().await,
    }
}

impl Channel {
    /// The message when this lock becomes free. None: this is no channel of the lock.
    fn freed(&self, lock: &str) -> Option<Reply> {
        if !self.is_pattern {
            return is_channel_of(&self.name, lock).then(|| self.message(&self.name, lock));
        }
        let fixed = self.name.strip_suffix(b"*")?;
        if fixed.iter().any(|byte| matches!(byte, b'*' | b'?' | b'[' | b'\\')) {
            return None;
        }
        let channel = [fixed, lock.as_bytes()].concat();
        is_channel_of(&channel, lock).then(|| self.message(&channel, lock))
    }

    /// The message when the client's master is another one. None: this is no channel for that.
    fn switched(&self, switch: &str) -> Option<Reply> {
        self.tells_switches().then(|| self.message(SWITCH_CHANNEL, switch))
    }

    fn tells_switches(&self) -> bool {
        if self.is_pattern { self.name == "*" } else { self.name == SWITCH_CHANNEL }
    }

    fn message(&self, channel: &[u8], text: &str) -> Reply {
        let (channel, text) = (Reply::Bulk(Bytes::copy_from_slice(channel)), Reply::text(text));
        Reply::Push(if self.is_pattern {
            vec![Reply::text("pmessage"), Reply::Bulk(self.name.clone()), channel, text]
        } else {
            vec![Reply::text("message"), channel, text]
        })
    }
}

/// Whether only Sentinel has such channels. No lock has one.
pub(super) fn is_of_sentinel(subscription: &Subscription) -> bool {
    let is_one = |name: &Bytes| {
        let is_event = matches!(name.first(), Some(b'+' | b'-')) && !name.contains(&b':');
        is_event || OTHER_EVENTS.contains(&&**name) || (subscription.is_pattern && name == "*")
    };
    subscription.names.iter().all(is_one)
}

/// Whether a channel belongs to a lock. It must begin with the lock's name up to the first colon, and end with the
/// whole name, as in `orders-channel:orders:7`.
fn is_channel_of(channel: &[u8], lock: &str) -> bool {
    let family = lock.split(':').next().unwrap_or(lock);
    channel.len() > lock.len() && channel.starts_with(family.as_bytes()) && channel.ends_with(lock.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn channel(name: &'static str, is_pattern: bool) -> Channel {
        Channel { name: Bytes::from_static(name.as_bytes()), is_pattern }
    }

    #[test]
    fn a_channel_is_told_of_the_locks_that_it_is_named_after() {
        let told = |name, lock| channel(name, false).freed(lock).is_some();
        assert!(told("orders-channel:orders:7", "orders:7"));
        assert!(!told("orders-channel:orders:17", "orders:7"), "another lock");
        assert!(!told("orders:7", "orders:7"));
        assert!(!told("billing-channel:orders:7", "orders:7"));
        assert!(!told("orders-channel:*", "orders:7"), "no pattern");
    }

    #[test]
    fn a_pattern_is_told_of_all_locks_of_its_family() {
        let text = |text: &str| Reply::text(text);
        let message = channel("orders-channel:*", true).freed("orders:7");
        let expected = [text("pmessage"), text("orders-channel:*"), text("orders-channel:orders:7"), text("orders:7")];
        assert_eq!(message, Some(Reply::Push(expected.into())));
        assert!(channel("a:b-channel:*", true).freed("a:b:job").is_some(), "a colon in the name of the registry");
        for other in ["billing-channel:*", "orders-channel", "orders-?:*", "*"] {
            assert_eq!(channel(other, true).freed("orders:7"), None, "{other}");
        }
    }
}
