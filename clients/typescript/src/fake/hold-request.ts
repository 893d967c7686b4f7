import { ClusterError } from "../errors.js";
import type { NamedMode } from "../lock-options.js";

/** The default limits of a cluster. */
const [TTL_MIN_MS, TTL_MAX_MS, LOCKS_MAX, VALUE_BYTES_MAX] = [100, 86_400_000, 64, 4_096];

/** The body of `/v1/hold`. */
export interface HoldRequest {
  readonly id: string;
  readonly locks: readonly NamedMode[];
  readonly ttl_ms: number;
  readonly wait_ms?: number;
  readonly token?: string;
  readonly owner?: string;
  readonly actor?: string;
  readonly value?: string;
  readonly metadata?: string;
  readonly min_hold_ms?: number;
  readonly lock_delay_ms?: number;
}

/** Rejects the common mistakes that a node rejects, so that they fail in unit tests too. */
export function validate({ locks, ttl_ms, min_hold_ms = 0, value = "" }: HoldRequest): void {
  const ensure = (isValid: boolean, message: string) => {
    if (!isValid) throw new ClusterError(message, "INVALID_FIELD");
  };
  ensure(locks.length > 0 && locks.length <= LOCKS_MAX, `locks: expected 1 to ${LOCKS_MAX} locks`);
  ensure(new Set(locks.map(({ name }) => name)).size === locks.length, "locks: a name occurs twice");
  ensure(ttl_ms >= TTL_MIN_MS && ttl_ms <= TTL_MAX_MS, `ttl_ms: expected ${TTL_MIN_MS} to ${TTL_MAX_MS}`);
  ensure(min_hold_ms <= TTL_MAX_MS, `min_hold_ms: expected at most ${TTL_MAX_MS}`);
  ensure(new TextEncoder().encode(value).length <= VALUE_BYTES_MAX, `value: expected at most ${VALUE_BYTES_MAX} bytes`);
  for (const { name, mode, permits, limit } of locks) {
    ensure(typeof name === "string" && name !== "", "name: expected a non-empty string");
    if (permits === undefined && limit === undefined) continue;
    ensure(mode === undefined, "mode: cannot be combined with permits");
    ensure(permits !== undefined && permits >= 1 && permits <= (limit ?? 0), "permits: expected 1 to `limit`");
  }
}
