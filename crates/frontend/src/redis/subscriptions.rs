//! The subscriptions of one connection, which notify the client when locks become free.
//!
//! Some lock libraries publish releases on a channel, so that waiting clients need not poll. Nodes do not relay
//! messages published by clients. However, every node observes every expiry and every release, through any node or API,
//! and notifies its subscribers with the message that they expect.
//!
//! Sentinel clients are also notified here when they should move to another node.

use std::future::pending;

use bytes::Bytes;
use leasehold_proto::v1::WatchRequest;
use leasehold_redis_semantics::{Reply, Subscription, glob};

use super::channel_locks::{self, REDISSON_CHANNEL_PREFIX, is_channel_for_lock, literal_prefix};
use super::errors::{CommandError, Result};
use super::sentinel::{MASTER_CHANNELS, MasterEvent, MasterWatcher, SentinelClient};
use super::server::RedisServer;
use crate::auth::ClientContext;
use crate::calls::context::CallTiming;
use crate::calls::reads::AuthorizedWatch;
use crate::error::CallError;

/// Maximum number of channels and patterns per connection.
const SUBSCRIPTIONS_MAX: usize = 128;
/// Maximum length of a channel name or pattern.
const CHANNEL_BYTES_MAX: usize = 1024;
/// Sentinel channels that clients subscribe to and that do not start with `+` or `-`.
const UNPREFIXED_SENTINEL_CHANNELS: [&[u8]; 4] =
    [b"switch-master", b"fix-slave-config", b"failover-end", b"failover-end-for-timeout"];
/// The payload on which Redisson wakes a waiter.
const REDISSON_UNLOCK_MESSAGE: &str = "0";

/// The channels and patterns of one connection.
#[derive(Default)]
pub(super) struct Subscriptions {
    channels: Vec<Channel>,
    /// Watches the locks of `channels` while the client is subscribed to releases.
    release_watch: Option<AuthorizedWatch>,
    /// Watches the client's master while it is subscribed to master changes.
    master_watcher: Option<MasterWatcher>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Channel {
    name: Bytes,
    is_pattern: bool,
    receives_master_events: bool,
}

impl Subscriptions {
    pub(super) fn is_empty(&self) -> bool {
        self.channels.is_empty()
    }

    /// Rejects a subscription that would exceed the limits on name length or count.
    pub(super) fn check_limits(&self, Subscription { is_subscribe, names, .. }: &Subscription) -> Result<()> {
        let problem = match () {
            () if !is_subscribe => return Ok(()),
            () if names.iter().any(|name| name.len() > CHANNEL_BYTES_MAX) => {
                format!("a channel name can be at most {CHANNEL_BYTES_MAX} bytes long")
            }
            () if self.channels.len() + names.len() > SUBSCRIPTIONS_MAX => {
                format!("a connection can subscribe to at most {SUBSCRIPTIONS_MAX} channels")
            }
            () => return Ok(()),
        };
        Err(CommandError::rejected("channel", problem))
    }

    /// Starts watching for releases in the namespace, unless a watch is already running.
    pub(super) async fn ensure_watch(
        &mut self,
        server: &RedisServer,
        client: ClientContext,
        namespace: &str,
        time: CallTiming,
    ) -> Result<()> {
        if self.release_watch.is_none() {
            let request = WatchRequest { namespace: namespace.to_owned(), ..Default::default() };
            self.release_watch = Some(server.reads.watch(request, time, client).await?);
            self.update_watch_target();
        }
        Ok(())
    }

    fn update_watch_target(&mut self) {
        if let Some(watch) = &mut self.release_watch {
            let channels = self.channels.iter().map(|channel| (&*channel.name, channel.is_pattern));
            watch.set_target(channel_locks::watch_target(channels));
        }
    }

    /// Stops watching for releases. Returns whether a watch was running.
    pub(super) fn stop_watch(&mut self) -> bool {
        self.release_watch.take().is_some()
    }

    /// Subscribes or unsubscribes. After the reply, a subscriber is notified of every matching release and master
    /// change.
    pub(super) async fn handle_command(
        &mut self,
        server: &RedisServer,
        client: SentinelClient,
        change: &Subscription,
    ) -> Reply {
        let Subscription { is_subscribe, is_pattern, names } = change;
        // Without names, the command removes all subscriptions of its kind. It gets a reply even if there are none.
        let mut names: Vec<Option<Bytes>> = names.iter().cloned().map(Some).collect();
        if names.is_empty() {
            let same_kind = self.channels.iter().filter(|channel| channel.is_pattern == *is_pattern);
            names = same_kind.map(|channel| Some(channel.name.clone())).collect();
        }
        if names.is_empty() {
            names.push(None);
        }
        let replies = names.into_iter().map(|name| self.update_channel(change, name)).collect();
        if !self.channels.iter().any(|channel| channel.receives_master_events) {
            self.master_watcher = None;
        } else if *is_subscribe && self.master_watcher.is_none() {
            self.master_watcher = Some(MasterWatcher::new(&server.sentinel, client).await);
        }
        if self.channels.is_empty() {
            self.release_watch = None;
        }
        self.update_watch_target();
        Reply::Multiple(replies)
    }

    /// Returns a release message for each Redisson channel in `change` whose lock is free. Redisson resubscribes after
    /// a failover without retrying its acquire, so a release in between would leave it waiting for the whole TTL.
    pub(super) fn missed_releases(change: &Subscription, is_free: impl Fn(&str) -> bool) -> Vec<Reply> {
        let message = |channel: &Bytes| {
            let name = std::str::from_utf8(channel.strip_prefix(REDISSON_CHANNEL_PREFIX)?).ok()?;
            let lock =
                name.strip_prefix('{').and_then(|name| name.strip_suffix('}')).filter(|name| !name.contains('{'));
            let lock = lock.unwrap_or(name);
            (is_free(name) && is_free(lock)).then(|| Channel::new(channel, change.is_pattern).release_message(lock))?
        };
        change.names.iter().filter_map(message).collect()
    }

    fn update_channel(&mut self, command: &Subscription, name: Option<Bytes>) -> Reply {
        if let Some(name) = &name {
            let channel = Channel::new(name, command.is_pattern);
            self.channels.retain(|other| *other != channel);
            self.channels.extend(command.is_subscribe.then_some(channel));
        }
        let count = i64::try_from(self.channels.len()).unwrap_or(i64::MAX);
        Reply::Push(vec![Reply::text(command.name()), name.map_or(Reply::Nil, Reply::Bulk), Reply::Integer(count)])
    }

    /// Waits for the next messages. Never resolves if there are no subscriptions. This method is cancel safe.
    ///
    /// An error means that releases may have been missed, and the client must resubscribe.
    pub(super) async fn next_message(&mut self) -> Result<Reply, CallError> {
        let Self { channels, release_watch, master_watcher } = self;
        loop {
            let messages: Vec<Reply> = tokio::select! {
                freed = next_freed_locks(release_watch) => {
                    let freed = freed?;
                    freed.iter().flat_map(|lock| channels.iter().filter_map(|channel| channel.release_message(lock))).collect()
                }
                events = next_master_switch(master_watcher) => {
                    let messages = |event| channels.iter().filter_map(move |channel| channel.master_message(event));
                    events.iter().flat_map(messages).collect()
                }
            };
            if !messages.is_empty() {
                return Ok(Reply::Multiple(messages));
            }
        }
    }
}

/// Waits for the next locks to become free. Never resolves if there is no watch.
async fn next_freed_locks(watcher: &mut Option<AuthorizedWatch>) -> Result<Vec<String>, CallError> {
    let Some(watcher) = watcher else { return pending().await };
    let response = watcher.next().await?;
    Ok(response.events.into_iter().map(|event| event.name).collect())
}

/// Waits for the client's master to change. Never resolves if there is no watcher.
async fn next_master_switch(master_watcher: &mut Option<MasterWatcher>) -> Vec<MasterEvent> {
    let Some(master_watcher) = master_watcher else { return pending().await };
    master_watcher.next().await
}

impl Channel {
    fn new(name: &[u8], is_pattern: bool) -> Self {
        // Copy the name, so that it does not keep the read buffer alive for the lifetime of the connection.
        Self {
            name: Bytes::copy_from_slice(name),
            is_pattern,
            receives_master_events: matches_master_channel(name, is_pattern),
        }
    }

    /// Returns the message that announces the release of `lock`, or `None` if this channel does not match the lock.
    fn release_message(&self, lock: &str) -> Option<Reply> {
        if !self.is_pattern {
            if let Some(name) = self.name.strip_prefix(REDISSON_CHANNEL_PREFIX) {
                // Redisson encloses the name in braces, unless it already contains one.
                let name = if lock.contains('{') { name } else { name.strip_prefix(b"{")?.strip_suffix(b"}")? };
                return (name == lock.as_bytes()).then(|| self.message(&self.name, REDISSON_UNLOCK_MESSAGE));
            }
            return is_channel_for_lock(&self.name, lock).then(|| self.message(&self.name, lock));
        }
        let channel = [literal_prefix(&self.name)?, lock.as_bytes()].concat();
        is_channel_for_lock(&channel, lock).then(|| self.message(&channel, lock))
    }

    /// Returns the message that announces a Sentinel event, or `None` if this channel does not match it.
    fn master_message(&self, (channel, payload): &MasterEvent) -> Option<Reply> {
        channel_matches(&self.name, self.is_pattern, channel).then(|| self.message(channel, payload))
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

fn channel_matches(name: &[u8], is_pattern: bool, channel: &[u8]) -> bool {
    if is_pattern { glob::matches(name, channel) } else { name == channel }
}

fn matches_master_channel(name: &[u8], is_pattern: bool) -> bool {
    MASTER_CHANNELS.iter().any(|channel| channel_matches(name, is_pattern, channel))
}

/// Returns whether all requested channels are Sentinel channels, which never match a lock.
pub(super) fn is_sentinel_subscription(subscription: &Subscription) -> bool {
    let is_sentinel_channel = |name: &Bytes| {
        let is_event = matches!(name.first(), Some(b'+' | b'-')) && !name.contains(&b':');
        is_event
            || UNPREFIXED_SENTINEL_CHANNELS.contains(&&**name)
            || matches_master_channel(name, subscription.is_pattern)
    };
    subscription.names.iter().all(is_sentinel_channel)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch::WatchTarget;

    fn channel(name: &'static str, is_pattern: bool) -> Channel {
        Channel::new(name.as_bytes(), is_pattern)
    }

    fn is_watched(target: &WatchTarget, lock: &str) -> bool {
        let WatchTarget::Releases { locks, prefixes } = target else { panic!("{target:?}") };
        locks.contains(lock) || prefixes.iter().any(|prefix| lock.starts_with(prefix))
    }

    /// Tries all short names of the characters that matter.
    #[test]
    fn every_lock_that_a_channel_announces_is_watched() {
        let mut names = vec![String::new()];
        for shorter in 0..31 {
            names.extend(['a', 'é', ':', '{', '}'].map(|last| format!("{}{last}", names[shorter])));
        }
        for name in &names {
            let redisson = format!("redisson_lock__channel:{name}");
            for (name, is_pattern) in [(name.clone(), false), (redisson, false), (format!("{name}*"), true)] {
                let channel = Channel::new(name.as_bytes(), is_pattern);
                let target = channel_locks::watch_target([(name.as_bytes(), is_pattern)].into_iter());
                for lock in names[1..].iter().filter(|lock| channel.release_message(lock).is_some()) {
                    assert!(is_watched(&target, lock), "{name:?} misses {lock:?}");
                }
            }
        }
    }

    #[test]
    fn other_locks_are_watched_only_if_the_channels_need_too_many_names() {
        let channels: [(&[u8], bool); 3] =
            [(b"redisson_lock__channel:{job}", false), (b"orders-channel:orders:7", false), (b"app-channel:*", true)];
        let target = channel_locks::watch_target(channels.into_iter());
        for (lock, expected) in [
            ("job", true),
            ("job2", false),
            ("orders:7", true),
            ("orders:8", false),
            ("app:1", true),
            ("apple:1", false),
        ] {
            assert_eq!(is_watched(&target, lock), expected, "{lock}");
        }
        let repetitive = [b'a'; CHANNEL_BYTES_MAX];
        assert!(is_watched(&channel_locks::watch_target([(&repetitive[..], false)].into_iter()), "job2"));
    }

    #[test]
    fn channel_receives_releases_only_for_matching_lock() {
        let is_notified = |name, lock| channel(name, false).release_message(lock).is_some();
        assert!(is_notified("orders-channel:orders:7", "orders:7"));
        assert!(!is_notified("orders-channel:orders:17", "orders:7"), "another lock");
        assert!(!is_notified("orders:7", "orders:7"));
        assert!(!is_notified("billing-channel:orders:7", "orders:7"));
        assert!(!is_notified("orders-channel:*", "orders:7"), "not a pattern");
    }

    #[test]
    fn pattern_receives_releases_for_locks_with_matching_prefix() {
        let text = |text: &str| Reply::text(text);
        let message = channel("orders-channel:*", true).release_message("orders:7");
        let expected = [text("pmessage"), text("orders-channel:*"), text("orders-channel:orders:7"), text("orders:7")];
        assert_eq!(message, Some(Reply::Push(expected.into())));
        assert!(channel("a:b-channel:*", true).release_message("a:b:job").is_some(), "a colon in the registry name");
        for other in ["billing-channel:*", "orders-channel", "orders-?:*", "*"] {
            assert_eq!(channel(other, true).release_message("orders:7"), None, "{other}");
        }
    }
}
