//! The cache of scripts that clients call by SHA-1 digest. Eviction is safe, because clients respond to `NOSCRIPT` by
//! resending the body.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use leasehold_redis_semantics::{CommandRejection, Script, Sha1, sha1};
use parking_lot::Mutex;

/// An LRU cache of this node's scripts, bounded by count and total size.
pub(super) struct ScriptCache {
    entries_max: usize,
    bytes_max: usize,
    /// Built-in scripts, which are never evicted.
    preloaded: HashMap<Sha1, Arc<Script>>,
    lru: Mutex<ScriptLru>,
}

#[derive(Default)]
struct ScriptLru {
    scripts: HashMap<Sha1, CachedScript>,
    /// Digests, keyed by the value of `use_counter` at their last use.
    by_last_use: BTreeMap<u64, Sha1>,
    use_counter: u64,
    bytes: usize,
}

struct CachedScript {
    script: Arc<Script>,
    bytes: usize,
    last_use: u64,
}

impl ScriptCache {
    pub(super) fn new(entries_max: usize, bytes_max: usize) -> Self {
        let preloaded = Script::preloaded().into_iter().map(|script| (script.sha1(), Arc::new(script))).collect();
        Self { entries_max, bytes_max, preloaded, lru: Mutex::default() }
    }

    /// Returns a preloaded or cached script.
    pub(super) fn get(&self, digest: Sha1) -> Option<Arc<Script>> {
        self.preloaded.get(&digest).cloned().or_else(|| self.lru.lock().get(digest))
    }

    /// Returns whether a script is available, without updating the LRU order.
    pub(super) fn contains(&self, digest: Sha1) -> bool {
        self.preloaded.contains_key(&digest) || self.lru.lock().scripts.contains_key(&digest)
    }

    /// Parses and caches a script, unless it is already cached.
    pub(super) fn load(&self, body: &[u8]) -> Result<(Sha1, Arc<Script>), CommandRejection> {
        let digest = sha1(body);
        if let Some(script) = self.get(digest) {
            return Ok((digest, script));
        }
        let script = Arc::new(Script::parse(body)?);
        self.lru.lock().insert(digest, Arc::clone(&script), body.len(), self.entries_max, self.bytes_max);
        Ok((digest, script))
    }

    /// Evicts all scripts except the preloaded ones.
    pub(super) fn flush(&self) {
        *self.lru.lock() = ScriptLru::default();
    }

    pub(super) fn len(&self) -> usize {
        self.lru.lock().scripts.len()
    }
}

impl ScriptLru {
    fn get(&mut self, digest: Sha1) -> Option<Arc<Script>> {
        let cached = self.scripts.get_mut(&digest)?;
        self.use_counter += 1;
        self.by_last_use.remove(&cached.last_use);
        self.by_last_use.insert(self.use_counter, digest);
        cached.last_use = self.use_counter;
        Some(Arc::clone(&cached.script))
    }

    fn insert(&mut self, digest: Sha1, script: Arc<Script>, bytes: usize, entries_max: usize, bytes_max: usize) {
        if self.get(digest).is_some() || bytes > bytes_max {
            return;
        }
        while (self.scripts.len() >= entries_max || self.bytes + bytes > bytes_max)
            && let Some((_, oldest)) = self.by_last_use.pop_first()
        {
            self.bytes -= self.scripts.remove(&oldest).map_or(0, |cached| cached.bytes);
        }
        self.use_counter += 1;
        self.by_last_use.insert(self.use_counter, digest);
        self.scripts.insert(digest, CachedScript { script, bytes, last_use: self.use_counter });
        self.bytes += bytes;
    }
}
