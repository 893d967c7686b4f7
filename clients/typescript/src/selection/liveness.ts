import { NEVER } from "../common/clock.js";
import { PING_WAIT_MS, PING_WAIT_ROUND_TRIPS, PING_WAITS, SILENCE_MS } from "./constants.js";

/** Detects a connection that has gone silent, independently of any TTL. tests/vectors/selection/README.md specifies the rules. */
export class Liveness {
  /** When {@link check} must be called next. Never while the connection is idle. */
  dueAt = NEVER;
  /** The shortest time that a response has taken. */
  #roundTripMs: number;
  /** The waits that have completed since the ping. Undefined until a ping is sent. */
  #waits: number | undefined;

  constructor(handshakeMs: number) {
    this.#roundTripMs = handshakeMs;
  }

  /** Starts the checks, because a request or a watch depends on the connection. Returns false if they are already running. */
  onBusy(now: number): boolean {
    if (this.dueAt !== NEVER) return false;
    this.#restartSilence(now);
    return true;
  }

  /** `roundTripMs` is infinite for a message without a response. */
  onMessage(now: number, roundTripMs: number): void {
    this.#roundTripMs = Math.min(this.#roundTripMs, roundTripMs);
    if (this.dueAt !== NEVER) this.#restartSilence(now);
  }

  /** A wait does not count if it ends late, because the event loop was blocked or a browser throttled the timer. */
  check(now: number, isBusy: boolean): "none" | "ping" | "dead" {
    if (!isBusy) this.dueAt = NEVER;
    if (now < this.dueAt) return "none";
    const waitMs = PING_WAIT_MS + PING_WAIT_ROUND_TRIPS * this.#roundTripMs;
    const wasPaused = now - this.dueAt > waitMs;
    this.dueAt = now + waitMs;
    if (this.#waits === undefined) {
      this.#waits = 0;
      return "ping";
    }
    if (!wasPaused) this.#waits += 1;
    if (this.#waits < PING_WAITS) return "none";
    this.dueAt = NEVER;
    return "dead";
  }

  #restartSilence(now: number): void {
    this.dueAt = now + SILENCE_MS;
    this.#waits = undefined;
  }
}
