import { arrayField, type Fields, numberField, stringField, tokenField } from "./common/fields.js";
import { type Mode, parseMode, parseSlots } from "./common/grant.js";

/** The state of a lock at the time of a read. */
export interface LockInfo {
  readonly name: string;
  readonly isHeld: boolean;
  /** Whether the lock has no holder, waiter, reservation or lock delay. */
  readonly isFree: boolean;
  /** At most 1,000 holders are listed. */
  readonly holders: readonly Holder[];
  readonly holderCount: number;
  readonly waiterCount: number;
  readonly reservations: readonly Reservation[];
  /** The remaining lock delay after a loss. */
  readonly delayLeftMs: number;
}

interface GrantInfo {
  readonly owner: string;
  readonly token: bigint;
  readonly mode: Mode;
  readonly permits?: number | undefined;
  readonly limit?: number | undefined;
  readonly slot?: number | undefined;
  readonly slots?: readonly number[] | undefined;
}

export interface Holder extends GrantInfo {
  /** The published value. Empty if there is none, or if it is not UTF-8. */
  readonly value: string;
  /** Set only for a value that is not UTF-8. */
  readonly valueHex?: string | undefined;
  readonly metadata: string;
  readonly heldMs: number;
  /** Milliseconds until the lease expires unless it is renewed. */
  readonly leftMs: number;
  readonly minHoldMs: number;
}

/** A grant that ended before its minimum hold. Its lock or slot stays unavailable for `leftMs`. */
export interface Reservation extends GrantInfo {
  readonly leftMs: number;
}

/** A change of a lock, or a `gap`: no reachable node has the missed events, so read the locks again. */
export type LockEvent = LockChange | { readonly type: "gap"; readonly revision: string };

export interface LockChange {
  /** Newer nodes may add types. */
  readonly type: "queued" | "granted" | "released" | "expired" | "force_released" | "lost" | "converted" | "wait_ended" | "value_set";
  readonly revision: string;
  readonly name: string;
  readonly owner: string;
  readonly token?: bigint | undefined;
  readonly mode?: Mode | undefined;
  /** Why a grant or a wait ended. */
  readonly reason?: string | undefined;
  /** The operator's note on a force-release. */
  readonly note?: string | undefined;
  /** The new value of a `value_set` event. */
  readonly value?: string | undefined;
}

export function parseLockInfo(lock: Fields): LockInfo {
  const holders = arrayField(lock, "holders").map(parseHolder);
  const reservations = arrayField(lock, "reservations").map(parseReservation);
  const holderCount = numberField(lock, "holder_count") ?? holders.length;
  const waiterCount = numberField(lock, "waiter_count") ?? 0;
  const delayLeftMs = numberField(lock, "delay_left_ms") ?? 0;
  const isHeld = holderCount > 0;
  const isFree = !isHeld && waiterCount === 0 && reservations.length === 0 && delayLeftMs === 0;
  return { name: stringField(lock, "name"), isHeld, isFree, holders, holderCount, waiterCount, reservations, delayLeftMs };
}

export function parseLeader(lock: Fields): Holder | null {
  return parseLockInfo(lock).holders.find(({ mode }) => mode === "exclusive") ?? null;
}

export function parseChange(event: Fields): LockChange {
  return {
    type: stringField(event, "type") as LockChange["type"],
    revision: stringField(event, "revision"),
    name: stringField(event, "name"),
    owner: stringField(event, "owner"),
    token: tokenField(event),
    mode: event.mode ? parseMode(event.mode) : undefined,
    reason: stringField(event, "reason") || undefined,
    note: stringField(event, "note") || undefined,
    value: typeof event.value === "string" ? event.value : undefined,
  };
}

function parseReservation(fields: Fields): Reservation {
  return {
    owner: stringField(fields, "owner"),
    token: tokenField(fields) ?? 0n,
    mode: parseMode(fields.mode),
    permits: numberField(fields, "permits"),
    limit: numberField(fields, "limit"),
    slot: numberField(fields, "slot"),
    slots: parseSlots(fields),
    leftMs: numberField(fields, "left_ms") ?? 0,
  };
}

function parseHolder(fields: Fields): Holder {
  // V8 is many times slower at adding properties after a spread.
  return Object.assign(parseReservation(fields), {
    value: stringField(fields, "value"),
    valueHex: stringField(fields, "value_hex") || undefined,
    metadata: stringField(fields, "metadata"),
    heldMs: numberField(fields, "held_ms") ?? 0,
    minHoldMs: numberField(fields, "min_hold_ms") ?? 0,
  });
}
