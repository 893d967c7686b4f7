import { ClusterError } from "../common/errors.js";
import type { NamedMode } from "../lock-options.js";

/** The widest limits that a cluster can have. */
const [TTL_MIN_MS, TTL_MAX_MS, LOCK_DELAY_MAX_MS, LOCKS_MAX, PERMITS_MAX] = [100, 30 * 86_400_000, 3_600_000, 64, 2 ** 32 - 1];
/** An actor shares its 128 bytes with the client id. */
const BYTES_MAX = { name: 512, owner: 256, actor: 95, metadata: 1_024, value: 4_096 };

/** The body of `/v1/hold`. */
export interface HoldRequest {
  readonly id: string;
  readonly locks: readonly NamedMode[];
  readonly ttl_ms: number;
  readonly wait_ms?: number;
  readonly token?: string;
  readonly owner?: string;
  readonly client?: string;
  readonly actor?: string;
  readonly value?: string;
  readonly metadata?: string;
  readonly min_hold_ms?: number;
  readonly lock_delay_ms?: number;
  readonly priority?: number;
}

/** Rejects what every cluster rejects. Like a node, it accepts an integer as text, and text as an integer. */
export function validateHold({ locks, ttl_ms, min_hold_ms, lock_delay_ms, owner, actor, metadata, value }: HoldRequest): void {
  ensure(locks.length > 0 && locks.length <= LOCKS_MAX, `locks: must name 1 to ${LOCKS_MAX} locks`);
  ensure(new Set(locks.map(({ name }) => name)).size === locks.length, "locks: a name appears twice");
  validateInteger("ttl_ms", ttl_ms, TTL_MIN_MS, TTL_MAX_MS);
  validateInteger("min_hold_ms", min_hold_ms, 0, TTL_MAX_MS);
  validateInteger("lock_delay_ms", lock_delay_ms, 0, LOCK_DELAY_MAX_MS);
  validateText("owner", owner);
  validateText("actor", actor);
  validateText("metadata", metadata);
  validateText("value", value);
  for (const { name, mode, permits, limit, ...unknown } of locks) {
    ensure(Object.keys(unknown).length === 0, `${Object.keys(unknown)[0]}: not a known field`);
    validateName(name);
    const hasPermits = Boolean(permits || limit);
    const modes = hasPermits ? /^(permits)?$/i : /^(exclusive|shared)?$/i;
    ensure(modes.test(mode ?? ""), `mode: ${JSON.stringify(mode)} is not valid ${hasPermits ? "with" : "without"} permits`);
    if (!hasPermits) continue;
    validateInteger("limit", limit, 1, PERMITS_MAX);
    validateInteger("permits", permits, 1, Number(limit));
  }
}

export function validateName(name: unknown): void {
  ensure((name ?? "") !== "", "name: must not be empty");
  validateText("name", name);
}

function validateText(field: keyof typeof BYTES_MAX, value: unknown): void {
  ensure(typeof (value ?? "") === "string" || Number.isInteger(value), `${field}: must be a string`);
  const text = String(value ?? "");
  ensure(new TextEncoder().encode(text).length <= BYTES_MAX[field], `${field}: must be at most ${BYTES_MAX[field]} bytes long`);
  ensure(field === "metadata" || field === "value" || !/\p{Cc}/u.test(text), `${field}: must not contain control characters`);
}

function validateInteger(field: string, value: unknown, min: number, max: number): void {
  const number = Number(value ?? 0);
  ensure(Number.isInteger(number) && number >= min && number <= max, `${field}: must be a whole number from ${min} to ${max}`);
}

function ensure(isValid: boolean, message: string): void {
  if (!isValid) throw new ClusterError(message, "INVALID_FIELD");
}
