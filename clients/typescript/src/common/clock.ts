import { monotonic, wall } from "./runtime.js";

export const [NEVER, LONG_AGO] = [Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY];

/** A reading of both system clocks, in milliseconds. */
export interface ClockReading {
  /** The monotonic clock, which may stop while the machine is suspended. */
  readonly monotonic: number;
  /** The wall clock, which keeps running during a suspend but can be adjusted in either direction by a user or NTP. */
  readonly wall: number;
}

/** Wall clock jumps up to this size are treated as noise. Browsers round both clocks by up to 1/60 s, and no suspend is this short. */
const NOISE_MS = 50;

/**
 * A monotonic clock that includes time spent suspended: the system's monotonic clock plus all forward jumps of the wall clock. Using the
 * larger of the two clocks would be unsafe, because setting the wall clock back could revive an expired lock.
 */
export class Clock {
  readonly #read: () => ClockReading;
  /** The offset of the wall clock from the monotonic clock that has already been accounted for. */
  #wallOffsetMs: number;
  #suspendedMs = 0;

  constructor(read: () => ClockReading = readSystemClocks) {
    this.#read = read;
    const { monotonic, wall } = read();
    this.#wallOffsetMs = wall - monotonic;
  }

  /** Returns the milliseconds since an arbitrary epoch. */
  now(): number {
    const { monotonic, wall } = this.#read();
    const jump = wall - monotonic - this.#wallOffsetMs;
    if (jump > NOISE_MS) this.#suspendedMs += jump;
    if (jump > NOISE_MS || jump < 0) this.#wallOffsetMs += jump;
    return monotonic + this.#suspendedMs;
  }
}

function readSystemClocks(): ClockReading {
  return { monotonic: monotonic(), wall: wall() };
}
