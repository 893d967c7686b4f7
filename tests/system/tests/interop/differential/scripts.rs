//! Scripts modeled on those that lock libraries send, and scripts that test how Lua values are converted to replies.

/// A script, and the keys and arguments that it expects.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Script {
    pub(crate) body: &'static str,
    pub(crate) keys: KeyCount,
    pub(crate) args: ScriptArgs,
    /// Whether the reply depends on the remaining TTL.
    pub(crate) returns_ttl: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyCount {
    None,
    One,
    OneToThree,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScriptArgs {
    None,
    Owner,
    OwnerAndTtl,
}

const fn single_key_script(body: &'static str, args: ScriptArgs) -> Script {
    Script { body, keys: KeyCount::One, args, returns_ttl: false }
}

const fn multi_key_script(body: &'static str, args: ScriptArgs) -> Script {
    Script { body, keys: KeyCount::OneToThree, args, returns_ttl: false }
}

const fn keyless_script(body: &'static str) -> Script {
    Script { body, keys: KeyCount::None, args: ScriptArgs::None, returns_ttl: false }
}

pub(crate) const SCRIPTS: &[Script] = &[
    // Release.
    single_key_script("if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0", ScriptArgs::Owner),
    single_key_script(
        "local who = redis.call('get', KEYS[1])
         if who == false then return -1 end
         if who ~= ARGV[1] then return -2 end
         return redis.call('unlink', KEYS[1])",
        ScriptArgs::Owner,
    ),
    single_key_script(
        "-- nobody's, or somebody else's
         if redis.call('exists', KEYS[1]) == 0 then return nil
         elseif redis.call('get', KEYS[1]) == ARGV[1] then redis.call('del', KEYS[1]) return true
         else return false end",
        ScriptArgs::Owner,
    ),
    // Extend.
    single_key_script(
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], ARGV[2]) else return 0 end",
        ScriptArgs::OwnerAndTtl,
    ),
    single_key_script(
        "local who = redis.call('get', KEYS[1])
         if not who or who ~= ARGV[1] then return 0 end
         local left = redis.call('pttl', KEYS[1])
         if left < 0 then return 0 end
         redis.call('pexpire', KEYS[1], left + ARGV[2])
         return 1",
        ScriptArgs::OwnerAndTtl,
    ),
    single_key_script(
        "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('set', KEYS[1], ARGV[1], 'XX', 'PX', ARGV[2]) end
         return false",
        ScriptArgs::OwnerAndTtl,
    ),
    // Acquire.
    single_key_script("return redis.call('set', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2])", ScriptArgs::OwnerAndTtl),
    single_key_script(
        "if redis.call('set', KEYS[1], ARGV[1], 'PX', ARGV[2], 'NX') then return 1 else return 0 end",
        ScriptArgs::OwnerAndTtl,
    ),
    single_key_script(
        "local who = redis.call('GET', KEYS[1])
         if who == ARGV[1] then redis.call('PEXPIRE', KEYS[1], ARGV[2]) return true
         elseif not who then redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2]) return true
         end
         return false",
        ScriptArgs::OwnerAndTtl,
    ),
    single_key_script("return redis.call('exists', KEYS[1]) < 1 and redis.call('psetex', KEYS[1], ARGV[2], ARGV[1])", ScriptArgs::OwnerAndTtl),
    single_key_script(
        "if redis.call('setnx', KEYS[1], ARGV[1]) == 1 then redis.call('pexpire', KEYS[1], ARGV[2]) return 1 end return 0",
        ScriptArgs::OwnerAndTtl,
    ),
    single_key_script(
        "redis.call('select', 0) return redis.call('set', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2])",
        ScriptArgs::OwnerAndTtl,
    ),
    // Several keys.
    multi_key_script(
        "for i, key in ipairs(KEYS) do if redis.call('exists', key) == 1 then return 0 end end
         for i, key in ipairs(KEYS) do redis.call('set', key, ARGV[1], 'PX', ARGV[2]) end
         return #KEYS",
        ScriptArgs::OwnerAndTtl,
    ),
    multi_key_script(
        "for i, key in ipairs(KEYS) do if redis.call('get', key) ~= ARGV[1] then return 0 end end
         for i, key in ipairs(KEYS) do redis.call('pexpire', key, ARGV[2]) end
         return #KEYS",
        ScriptArgs::OwnerAndTtl,
    ),
    multi_key_script(
        "local freed = 0
         for i, key in ipairs(KEYS) do
           if redis.call('get', key) == ARGV[1] then redis.pcall('del', key) freed = freed + 1 end
         end
         return freed",
        ScriptArgs::Owner,
    ),
    multi_key_script(
        "local n = 0
         for i = 1, #KEYS do if redis.call('get', KEYS[i]) == ARGV[1] then n = n + redis.call('del', KEYS[i]) end end
         return n",
        ScriptArgs::Owner,
    ),
    // Reads.
    single_key_script("return {redis.call('get', KEYS[1]), redis.call('exists', KEYS[1]), ARGV[1]}", ScriptArgs::Owner),
    single_key_script("return redis.call('get', KEYS[1])", ScriptArgs::None),
    Script {
        body: "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pttl', KEYS[1]) end return -3",
        keys: KeyCount::One,
        args: ScriptArgs::Owner,
        returns_ttl: true,
    },
    Script { body: "return redis.call('ttl', KEYS[1])", keys: KeyCount::One, args: ScriptArgs::None, returns_ttl: true },
    // Conversion of Lua values to replies.
    keyless_script("return 3.99"),
    keyless_script("return -3.99"),
    keyless_script("return 'text'"),
    keyless_script("return nil"),
    keyless_script("return true"),
    keyless_script("return false"),
    keyless_script("return {1, 'two', {3, '4'}, 5}"),
    keyless_script("return {1, nil, 3}"),
    keyless_script("return {}"),
    keyless_script("return"),
    keyless_script("local unused = 1"),
    keyless_script("return redis.status_reply('FINE')"),
    keyless_script("return redis.error_reply('MINE it is')"),
    keyless_script("return 1 + 2 * 3 - 4 / 2"),
    keyless_script("return 'a' .. 1 .. 'b'"),
    keyless_script("return #'four'"),
    keyless_script("if 'a' < 'b' and not (1 > 2) or false then return 'yes' end return 'no'"),
    keyless_script("return tonumber('12') + tonumber('0.5')"),
    keyless_script("local a, b = 1, 2 return a + b"),
    keyless_script("return '10' + 5"),
    keyless_script("return #KEYS + #ARGV"),
    keyless_script("return KEYS[1]"),
    keyless_script("return redis.call('select', '0')"),
];

/// Scripts that raise an error. Redis may apply some of their effects first; a node applies none.
pub(crate) const FAILING_SCRIPTS: &[Script] = &[
    single_key_script("return redis.call('get')", ScriptArgs::None),
    single_key_script("return redis.call('get', KEYS[1], 'too', 'many')", ScriptArgs::None),
    single_key_script("return redis.call('pexpire', KEYS[1], 'soon')", ScriptArgs::None),
    single_key_script("return redis.call('nosuch', KEYS[1])", ScriptArgs::None),
    keyless_script("return redis.call('select', 99)"),
    keyless_script("return 1 +"),
    keyless_script("return nobody + 1"),
    keyless_script("return 'a' < 1"),
];
