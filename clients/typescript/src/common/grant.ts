/** Why a lock was lost. Later versions may add reasons. */
export type LossReason = "released" | "expired" | "max_hold" | "forced" | "cancelled" | "lease_closed" | "unknown";

export type Mode = "exclusive" | "shared" | "permits";

/** One held lock, with its fencing token. */
export interface Grant {
  readonly name: string;
  readonly mode: Mode;
  readonly token: bigint;
  /** The number of a single semaphore permit, from 0 to `limit - 1`. Absent for other grants. */
  readonly slot?: number;
}

export function parseMode(mode: unknown): Mode {
  return mode === "shared" || mode === "permits" ? mode : "exclusive";
}
