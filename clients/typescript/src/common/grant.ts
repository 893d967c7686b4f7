import type { Fields } from "./fields.js";

/** Why a lock was lost. Later versions may add reasons. */
export type LossReason = "released" | "expired" | "max_hold" | "forced" | "cancelled" | "lease_closed" | "unknown";

export type Mode = "exclusive" | "shared" | "permits";

/** One held lock, with its fencing token. */
export interface Grant {
  readonly name: string;
  readonly mode: Mode;
  readonly token: bigint;
  /**
   * The number of a single semaphore permit, from 0 to `limit - 1`. Absent for other grants. If the cluster stores a limit for the lock,
   * the number can exceed the limit in the request.
   */
  readonly slot?: number;
  /** One {@link slot} for each permit, in ascending order. Only a grant of up to 256 permits has them. */
  readonly slots?: readonly number[];
}

export function parseMode(mode: unknown): Mode {
  return mode === "shared" || mode === "permits" ? mode : "exclusive";
}

export function parseSlots({ slot, slots }: Fields): readonly number[] | undefined {
  // A node of 0.7.0 sends only `slot`.
  if (typeof slot === "number") return [slot];
  return Array.isArray(slots) && slots.length > 0 && slots.every(Number.isInteger) ? slots : undefined;
}
