//! Scripts that are available on every node without being loaded by a client.
//!
//! On `NOSCRIPT`, redis-py loads the script and retries `EVALSHA`, possibly on a different connection. Behind a load
//! balancer, the two connections may reach different nodes, and the lock would not be released or extended.
//!
//! The release script is identical in redis-py 3.5 to 8.2.1. The other two scripts have two versions each: one for 3.5
//! to 7.1, and one for 8.2.1.

use super::{Script, Sha1};

/// Pairs of SHA-1 and body for the scripts of redis-py's `redis.lock.Lock`. The SHA-1 is that of the original script,
/// and the body is our own equivalent implementation.
const PRELOADED_SCRIPTS: [(&str, &str); 5] = [
    (
        "c3f8721cbb97f72bc19e972846bd7aaf91901658",
        "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
         redis.call('del', KEYS[1])
         return 1",
    ),
    (
        "a4e8783852e6b949f9ef3a97212805108459a890",
        "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
         local left = 0
         if ARGV[3] == '0' then left = redis.call('pttl', KEYS[1]) end
         redis.call('pexpire', KEYS[1], ARGV[2] + left)
         return 1",
    ),
    (
        "1cac51482acf5858da00f6d685d68f886cd6b6b2",
        "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
         redis.call('pexpire', KEYS[1], ARGV[2])
         return 1",
    ),
    // The last two scripts ignore a non-positive TTL, because passing it to `PEXPIRE` would release the lock.
    (
        "f335028e570b0f7f958d558097d9857b8dd9b09b",
        "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
         local left = redis.call('pttl', KEYS[1])
         if left < 0 then return 0 end
         if ARGV[3] ~= '0' then left = 0 end
         if ARGV[2] + left > 0 then redis.call('pexpire', KEYS[1], ARGV[2] + left) end
         return 1",
    ),
    (
        "86adac77e1e4eac7090cbbe12386ad98a2b4124c",
        "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
         if ARGV[2] + 0 > 0 then redis.call('pexpire', KEYS[1], ARGV[2]) end
         return 1",
    ),
];

impl Script {
    /// Returns the scripts that every node preloads, because a library may load a script on one node and run it on
    /// another.
    #[must_use]
    pub fn preloaded() -> Vec<Self> {
        let script = |(name, body): (&str, &str)| {
            let sha1 = Sha1::from_hex(name.as_bytes()).expect("the name is a SHA-1");
            let script = Self::parse(body.as_bytes()).expect("a built-in script parses");
            Self { sha1, ..script }
        };
        PRELOADED_SCRIPTS.map(script).into()
    }
}
