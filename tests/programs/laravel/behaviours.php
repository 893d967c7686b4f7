<?php
// What Laravel's cache locks and scheduler ask of Redis, in commands and scripts of our own that do the same, through phpredis as
// Laravel uses it, on every node.
//
// LEASEHOLD_REDIS names the servers. Prints a line for each behaviour that was seen; ends with an error at the first that was not.
// With the argument "policies": what works only where the policies of the Redis port allow it.

declare(strict_types=1);

const RELEASE = <<<'LUA'
if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
return redis.call('del', KEYS[1])
LUA;

const REFRESH = <<<'LUA'
if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
if tonumber(ARGV[2]) > 0 then return redis.call('expire', KEYS[1], ARGV[2]) end
redis.call('persist', KEYS[1])
return 1
LUA;

// Of Cache::add, with which onOneServer() keeps a job to one host.
const ADD = <<<'LUA'
return redis.call('exists', KEYS[1]) == 0 and redis.call('setex', KEYS[1], ARGV[2], ARGV[1])
LUA;

const SERVICE = 'LEASEHOLD_BIN';

function check(bool $so, string $otherwise): void
{
    if (!$so) {
        throw new Exception($otherwise);
    }
}

/** A lock as Cache::lock(name, seconds) makes it; with an owner's name as Cache::restoreLock does. */
final class Lock
{
    public readonly string $owner;

    public function __construct(
        private Redis $redis,
        private string $name,
        private int $seconds,
        ?string $owner = null,
    ) {
        $this->owner = $owner ?? bin2hex(random_bytes(8));
    }

    public function get(): bool
    {
        if ($this->seconds > 0) {
            return $this->redis->set($this->name, $this->owner, ['NX', 'EX' => $this->seconds]) === true;
        }
        return $this->redis->setnx($this->name, $this->owner) === true;
    }

    public function refresh(?int $seconds = null): bool
    {
        return (bool) $this->redis->eval(REFRESH, [$this->name, $this->owner, $seconds ?? $this->seconds], 1);
    }

    public function release(): bool
    {
        return (bool) $this->redis->eval(RELEASE, [$this->name, $this->owner], 1);
    }

    public function forceRelease(): bool
    {
        return (bool) $this->redis->del($this->name);
    }
}

function one_holds_and_another_does_not(Redis $redis, string $name): void
{
    [$mine, $other] = [new Lock($redis, $name, 20), new Lock($redis, $name, 20)];
    check($mine->get(), 'a free lock is taken');
    check(!$other->get() && !$mine->get(), 'a held one is taken, by another or by its owner');
    check($redis->get($name) === $mine->owner, 'its value is its owner');
    check(!$other->release(), 'another releases it');
    check((new Lock($redis, $name, 20, $mine->owner))->release(), 'another process releases it by its owner');
    check(!$mine->release(), 'it is released twice');
    check($mine->get() && $mine->release(), 'it is obtained again');
}

function a_refresh_sets_the_time_for_the_owner_only(Redis $redis, string $name): void
{
    [$mine, $other] = [new Lock($redis, $name, 20), new Lock($redis, $name, 60)];
    check($mine->get() && $mine->refresh(60), 'the owner refreshes');
    check($redis->ttl($name) > 50, 'the time is set');
    check($mine->refresh(), 'the owner refreshes');
    check($redis->ttl($name) <= 20, 'the time of the lock itself is set');
    check(!$other->refresh(), 'another refreshes');
    check($mine->release() && !$mine->refresh(), 'what was released is refreshed');
}

function what_ran_out_is_obtained_again(Redis $redis, string $name): void
{
    [$late, $next] = [new Lock($redis, $name, 1), new Lock($redis, $name, 20)];
    check($late->get(), 'a free lock is taken');
    $end = hrtime(true) + 20_000_000_000;
    while (!$next->get()) {
        check(hrtime(true) < $end, 'it does not run out');
        usleep(20_000);
    }
    check(!$late->refresh() && !$late->release(), 'what ran out is refreshed or released');
    check($next->release(), 'the owner releases it');
}

function a_job_runs_on_one_server(Redis $redis, string $name): void
{
    $add = fn () => $redis->eval(ADD, [$name, 'b:1;', 60], 1);
    check($add() === true, 'the first server runs it: ' . $redis->getLastError());
    check($add() === false, 'so does the second');
    check($redis->ttl($name) > 50, 'it is kept to one server');
}

/** phpredis gives false for an error: Laravel takes the lock for held. */
function what_needs_a_policy_is_refused(Redis $redis, string $name): void
{
    if (!getenv(SERVICE)) {
        return;
    }
    check(!(new Lock($redis, $name, 0))->get(), 'a lock without a time is taken');
    check(str_contains($redis->getLastError(), 'set-without-ttl'), $redis->getLastError());
    $lock = new Lock($redis, $name, 20);
    check($lock->get() && !$lock->forceRelease(), 'a lock is deleted without its owner');
    check(str_contains($redis->getLastError(), 'del-without-owner-check'), $redis->getLastError());
    check(!$lock->refresh(0), 'its time is taken away');
    check(str_contains($redis->getLastError(), 'set-without-ttl'), $redis->getLastError());
    check($lock->release(), 'the owner releases it');
}

function policies_allow_locks_without_a_time_and_forced_releases(Redis $redis, string $name): void
{
    $lock = new Lock($redis, $name, 0);
    check($lock->get(), 'a lock without a time is taken: ' . $redis->getLastError());
    check($lock->refresh(60) && $redis->ttl($name) <= 60, 'it gets a time: ' . $redis->getLastError());
    check($lock->refresh(), 'it is refreshed: ' . $redis->getLastError());
    $left = $redis->ttl($name);
    check(getenv(SERVICE) ? $left > 60 : $left === -1, "it has the time of a lock without one: $left");
    check((new Lock($redis, $name, 0))->forceRelease(), 'anybody releases it: ' . $redis->getLastError());
    check($redis->exists($name) === 0, 'it is free');
}

$behaviours = ($argv[1] ?? '') === 'policies' ? ['policies_allow_locks_without_a_time_and_forced_releases'] : [
    'one_holds_and_another_does_not',
    'a_refresh_sets_the_time_for_the_owner_only',
    'what_ran_out_is_obtained_again',
    'a_job_runs_on_one_server',
    'what_needs_a_policy_is_refused',
];
foreach (explode(',', getenv('LEASEHOLD_REDIS')) as $address) {
    [$host, $port] = explode(':', $address);
    $redis = new Redis();
    $redis->connect($host, (int) $port, 8.0);
    if (getenv('LEASEHOLD_REDIS_PASSWORD')) {
        $redis->auth(getenv('LEASEHOLD_REDIS_PASSWORD'));
    }
    foreach ($behaviours as $behaviour) {
        $behaviour($redis, 'laravel-' . bin2hex(random_bytes(6)));
        echo 'Laravel through phpredis ', phpversion('redis'), " $address: $behaviour\n";
    }
}
