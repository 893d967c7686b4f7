<?php
// Laravel's cache locks, unchanged, over phpredis, on every node.
//
// LEASEHOLD_REDIS names the servers. Prints a line for each passed check, and exits at the first failure.
// The argument "policies", "rejected" or "outage" selects the behaviours for that situation.

declare(strict_types=1);

use Illuminate\Cache\RedisStore;
use Illuminate\Container\Container;
use Illuminate\Redis\RedisManager;

require __DIR__ . '/load.php';

// What Lock::refresh runs in versions that are newer than Debian's.
const REFRESH = <<<'LUA'
if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
if tonumber(ARGV[2]) > 0 then return redis.call('expire', KEYS[1], ARGV[2]) end
redis.call('persist', KEYS[1])
return 1
LUA;

const SERVICE = 'LEASEHOLD_BIN';

function check(bool $so, string $otherwise): void
{
    if (!$so) {
        throw new Exception($otherwise);
    }
}

/** A call that returned false instead would mean that the lock is held, and Laravel would drop a unique job. */
function throws(string $text, callable $call): void
{
    try {
        $result = $call();
    } catch (RedisException $error) {
        check(str_starts_with($error->getMessage(), 'LEASEHOLD ') && str_contains($error->getMessage(), $text), "$error");
        return;
    }
    throw new Exception('the call returned ' . var_export($result, true));
}

function refresh(RedisStore $store, string $name, string $owner, int $seconds): bool
{
    return (bool) $store->connection()->eval(REFRESH, 1, $name, $owner, $seconds);
}

function one_holds_and_another_does_not(RedisStore $store, string $name): void
{
    [$mine, $other] = [$store->lock($name, 20), $store->lock($name, 20)];
    check($mine->get(), 'a free lock is taken');
    check(!$other->get() && !$mine->get(), 'a held one is taken, by another or by its owner');
    check($store->connection()->get($name) === $mine->owner(), 'its value is its owner');
    check(!$other->release(), 'another releases it');
    check($store->restoreLock($name, $mine->owner())->release(), 'another process releases it by its owner');
    check(!$mine->release(), 'it is released twice');
    check($mine->get() && $mine->release(), 'it is obtained again');
}

function a_refresh_sets_the_time_for_the_owner_only(RedisStore $store, string $name): void
{
    $mine = $store->lock($name, 20);
    check($mine->get() && refresh($store, $name, $mine->owner(), 60), 'the owner refreshes');
    check($store->connection()->ttl($name) > 50, 'the time is set');
    check(refresh($store, $name, $mine->owner(), 20), 'the owner refreshes');
    check($store->connection()->ttl($name) <= 20, 'a shorter time is set');
    check(!refresh($store, $name, 'another', 60), 'another refreshes');
    check($mine->release() && !refresh($store, $name, $mine->owner(), 20), 'what was released is refreshed');
}

function what_ran_out_is_obtained_again(RedisStore $store, string $name): void
{
    [$late, $next] = [$store->lock($name, 1), $store->lock($name, 20)];
    check($late->get(), 'a free lock is taken');
    check($next->block(20), 'it does not run out');
    check(!refresh($store, $name, $late->owner(), 1) && !$late->release(), 'what ran out is refreshed or released');
    check($next->release(), 'the owner releases it');
}

/** With Cache::add, onOneServer() keeps a job to one host. */
function a_job_runs_on_one_server(RedisStore $store, string $name): void
{
    check($store->add($name, true, 60), 'the first server runs it');
    check(!$store->add($name, true, 60), 'so does the second');
    check($store->connection()->ttl($name) > 50, 'it is kept to one server');
}

function what_needs_a_policy_throws(RedisStore $store, string $name): void
{
    if (!getenv(SERVICE)) {
        return;
    }
    throws('set-without-ttl', $store->lock($name)->get(...));
    $lock = $store->lock($name, 20);
    check($lock->get(), 'a free lock is taken');
    throws('del-without-owner-check', $lock->forceRelease(...));
    throws('set-without-ttl', fn () => refresh($store, $name, $lock->owner(), 0));
    check($lock->release(), 'the owner releases it');
}

function policies_allow_locks_without_a_time_and_forced_releases(RedisStore $store, string $name): void
{
    [$lock, $redis] = [$store->lock($name), $store->connection()];
    check($lock->get(), 'a lock without a time is taken');
    check(refresh($store, $name, $lock->owner(), 60) && $redis->ttl($name) <= 60, 'it gets a time');
    check(refresh($store, $name, $lock->owner(), 0) && $redis->ttl($name) > 60, 'it gets the time of a lock without one');
    $store->lock($name)->forceRelease();
    check($redis->exists($name) === 0, 'it is free');
}

function too_long_a_time_throws(RedisStore $store, string $name): void
{
    throws('ttl_ms', $store->lock($name, 172_800)->get(...));
}

function an_outage_throws(RedisStore $store, string $name): void
{
    throws('', $store->lock($name, 60)->get(...));
}

$behaviours = match ($argv[1] ?? '') {
    'policies' => ['policies_allow_locks_without_a_time_and_forced_releases'],
    'rejected' => ['too_long_a_time_throws'],
    'outage' => ['an_outage_throws'],
    '' => [
        'one_holds_and_another_does_not',
        'a_refresh_sets_the_time_for_the_owner_only',
        'what_ran_out_is_obtained_again',
        'a_job_runs_on_one_server',
        'what_needs_a_policy_throws',
    ],
};
foreach (explode(',', getenv('LEASEHOLD_REDIS')) as $address) {
    [$host, $port] = explode(':', $address);
    $server = ['host' => $host, 'port' => (int) $port, 'password' => getenv('LEASEHOLD_REDIS_PASSWORD') ?: null];
    $store = new RedisStore(new RedisManager(new Container(), 'phpredis', ['locks' => $server]), '', 'locks');
    foreach ($behaviours as $behaviour) {
        $behaviour($store, 'laravel-' . bin2hex(random_bytes(6)));
        echo 'Laravel through phpredis ', phpversion('redis'), " $address: $behaviour\n";
    }
}
