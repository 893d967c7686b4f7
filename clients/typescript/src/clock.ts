import { monotonic, wall } from "./runtime.js";

/** What the clocks of a machine say, in milliseconds. */
export interface ClockReading {
  /** Never goes back, but may stand still while the machine sleeps. */
  readonly monotonic: number;
  /** The time of day. It goes on during sleep, and people and NTP correct it both ways. */
  readonly wall: number;
}

/** Browsers round both clocks, up to a sixtieth of a second. No machine falls asleep and wakes up within this time. */
const NOISE_MS = 50;

/**
 * A clock that goes on while the machine sleeps, and never goes back: the monotonic clock, and whatever the wall clock
 * gains on it. The larger of the two would not do: a corrected wall clock would bring a dead lock back to life.
 */
export class Clock {
  readonly #read: () => ClockReading;
  /** How far the wall clock is ahead of the monotonic one, as far as that is accounted for. */
  #wallOffsetMs: number;
  #suspendedMs = 0;

  constructor(read: () => ClockReading = readSystemClocks) {
    this.#read = read;
    const { monotonic, wall } = read();
    this.#wallOffsetMs = wall - monotonic;
  }

  /** Milliseconds since some moment in the past. */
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
