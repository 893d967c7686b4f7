import type { Clock, ClockReading } from "../common/clock.js";
import { monotonic, wall } from "../common/runtime.js";

/**
 * Converts deadlines between a thread's {@link Clock} and the system clocks. Two `Clock`s cannot be compared, because each adds the jumps of
 * the wall clock that it happens to see.
 *
 * A shared deadline has passed as soon as either system clock has reached it. The wall clock covers a suspend between the write and the
 * read, and the monotonic clock covers a wall clock that is set back. A conversion can only make a deadline earlier: it rounds down, and
 * reads the clock that it converts to first.
 */
export class SharedClock {
  readonly #clock: Clock;
  readonly #offsetMs: number;

  /** `offsetMs` converts this thread's monotonic clock to that of the application's thread, which shared times use. */
  constructor(clock: Clock, offsetMs: number) {
    this.#clock = clock;
    this.#offsetMs = offsetMs;
  }

  toShared(time: number): ClockReading {
    const monotonicNow = monotonic() + this.#offsetMs;
    const wallNow = wall();
    const leftMs = time - this.#clock.now();
    return { monotonic: Math.floor(monotonicNow + leftMs), wall: Math.floor(wallNow + leftMs) };
  }

  toLocal(time: ClockReading): number {
    const now = this.#clock.now();
    return now + Math.min(time.monotonic - (monotonic() + this.#offsetMs), time.wall - wall());
  }
}

/**
 * Returns the offset for a thread that has just started, from a reading that its parent took before the start. Deno gives each thread its
 * own monotonic clock, so only the wall clock can measure the time since that reading.
 */
export function offsetFromParent(parent: ClockReading): number {
  // The wall clock counts whole milliseconds, so the difference may be one too large.
  const startupMs = Math.max(wall() - parent.wall - 1, 0);
  return parent.monotonic + startupMs - monotonic();
}
