import type { HoldSpec } from "./hold/hold.js";

/** The mode in which to acquire a lock. */
export interface LockMode {
  /** Any number of clients can hold a `shared` lock concurrently. Default: `exclusive`. */
  readonly mode?: "exclusive" | "shared" | undefined;
  /** How many permits of a semaphore to acquire. */
  readonly permits?: number | undefined;
  /** The total number of permits of the semaphore. If the cluster stores a limit for the lock, that one applies instead. */
  readonly limit?: number | undefined;
}

export type NamedMode = LockMode & { readonly name: string };

/** A lock name, or a name with its own mode. */
export type Wanted = string | NamedMode;

export interface LockOptions extends LockMode {
  /**
   * Cancels the wait for the lock, and the wait for `atLeastMs`. It does not release a lock that is in use. A timeout limits only
   * queueing: the first attempt completes, as with `ifAvailable`, and so does the wait for `atLeastMs`.
   */
  readonly signal?: AbortSignal | undefined;
  /** Try-lock: if the lock is not free, you get `null` instead of waiting. */
  readonly ifAvailable?: boolean | undefined;
  /**
   * Queues the request ahead of all waiters with a lower priority: an integer from -1,000 to 1,000. It never displaces a holder, and
   * waiters with a lower priority can starve. Default: 0.
   */
  readonly priority?: number | undefined;
  /** The lease TTL: how long the lock stays held after a crash, a pause or loss of contact. Default: 30,000. */
  readonly ttlMs?: number | undefined;
  /**
   * The cluster keeps the lock unavailable for this long after the grant, even if it is released earlier or this process dies. A short
   * cron job then does not run again on a host whose clock is behind.
   *
   * The limit is the cluster's `ttl-max`, 24 h by default. A force-release ends the reservation early. Watches do not report the end of a
   * reservation.
   */
  readonly minHoldMs?: number | undefined;
  /**
   * Keeps work that hangs from holding the lock forever. This long after the grant, the lock is lost with the reason `max_hold`, and
   * renewals stop. The work may still be running, so the lock is free only once it is released, or within one TTL. Default: 0, for none.
   */
  readonly maxHoldMs?: number | undefined;
  /** Text of up to 4 KiB that `get` and `leader` return with the holder, such as its address. */
  readonly value?: string | undefined;
  /** A release waits until the lock has been held for this long. Unlike `minHoldMs`, this does not outlast the process. */
  readonly atLeastMs?: number | undefined;
  /** How long the lock stays unavailable to all clients after it is lost. */
  readonly lockDelayMs?: number | undefined;
  /** Free-form text that other clients see next to the holder. */
  readonly metadata?: string | undefined;
  /**
   * Names the requesting task, for deadlock detection: if named tasks would wait for each other, one of them gets a
   * `DeadlockError`. An actor may wait for only one request at a time.
   */
  readonly actor?: string | undefined;
}

/** Options without `ifAvailable`, so the result is never `null`. */
export type WaitingOptions = LockOptions & { readonly ifAvailable?: false | undefined };

const DEFAULT_TTL_MS = 30_000;
const PRIORITY_MAX = 1_000;
const HOLD_MISSPELLINGS = ["min", "max"].flatMap((bound) => ["Hold", "_hold", "_hold_ms", "HoldMS"].map((suffix) => bound + suffix));

/** The fields that identify the requester. */
interface Requester {
  readonly id: string;
  readonly client: string;
  readonly namespace: string | undefined;
  readonly owner: string | undefined;
}

/** Translates the arguments of an acquire into the fields of the HTTP API. */
export function toHoldSpec(locks: Wanted | readonly Wanted[], options: LockOptions, { id, client, namespace, owner }: Requester): HoldSpec {
  const { metadata, value, actor, minHoldMs = 0, lockDelayMs, ttlMs = DEFAULT_TTL_MS, ifAvailable = false, priority = 0 } = options;
  const misspelling = HOLD_MISSPELLINGS.find((key) => (options as Record<string, unknown>)[key] !== undefined);
  if (misspelling) throw new TypeError(`${misspelling} is not an option: use ${misspelling.slice(0, 3)}HoldMs, in milliseconds`);
  // The node validates the other options. These two are checked here because the client computes deadlines from them.
  if (!(ttlMs > 0 && ttlMs < Number.POSITIVE_INFINITY)) throw new RangeError(`ttlMs: ${ttlMs} is not a positive number of milliseconds`);
  if (!((options.atLeastMs ?? 0) >= 0)) throw new RangeError(`atLeastMs: ${options.atLeastMs} is not a number of milliseconds`);
  // JSON encodes NaN and infinity as null, which would silently disable the minimum.
  if (!(minHoldMs >= 0 && Number.isFinite(minHoldMs))) throw new RangeError(`minHoldMs: ${minHoldMs} is not a number of milliseconds`);
  if (!(Number.isInteger(priority) && Math.abs(priority) <= PRIORITY_MAX)) {
    throw new RangeError(`priority: ${priority} is not an integer from ${-PRIORITY_MAX} to ${PRIORITY_MAX}`);
  }
  const fields = {
    id,
    client,
    namespace,
    owner,
    locks: toNamedModes(locks, options),
    metadata,
    actor,
    lock_delay_ms: lockDelayMs,
    min_hold_ms: Math.ceil(minHoldMs) || undefined,
    value: value || undefined,
    priority: priority || undefined,
  };
  return { fields, ttlMs: Math.round(ttlMs), shouldWait: !ifAvailable, maxHoldMs: maxHoldOf(options) };
}

/** Returns infinity if there is no maximum. */
export function maxHoldOf({ maxHoldMs = 0 }: LockOptions): number {
  if (!(Number(maxHoldMs) >= 0)) throw new RangeError(`maxHoldMs: ${maxHoldMs} is not a number of milliseconds`);
  return Number(maxHoldMs) || Number.POSITIVE_INFINITY;
}

/** Applies the mode in the options to the locks that have only a name. */
export function toNamedModes(locks: Wanted | readonly Wanted[], { mode, permits, limit }: LockMode): NamedMode[] {
  return toLockList(locks).map((lock) => (typeof lock === "string" ? { name: lock, mode, permits, limit } : lock));
}

export function namesOf(locks: Wanted | readonly Wanted[]): string[] {
  return toLockList(locks).map((lock) => (typeof lock === "string" ? lock : lock.name));
}

function toLockList(locks: Wanted | readonly Wanted[]): readonly Wanted[] {
  const list: readonly Wanted[] = Array.isArray(locks) ? locks : [locks as Wanted];
  for (const lock of list) if (lock === undefined || lock === null) throw new TypeError(`${lock} is not a valid lock name`);
  return list;
}
