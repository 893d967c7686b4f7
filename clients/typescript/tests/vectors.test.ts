// Plays the scripts that all clients share. Their README.md says what the steps mean.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";

import { Clock } from "../src/clock.js";
import { Hold, type Send } from "../src/hold.js";

interface Steps {
  start: { nodes: number; ttl_ms: number; wait: boolean; timeout_ms: number | null; locks: unknown[] };
  sends: { node: number; path: string; body: Record<string, unknown> };
  answers: { send?: number; failed?: string; status?: number; body?: unknown };
  clock: { monotonic_ms: number; wall_ms: number };
  linger: boolean;
  release: object;
  is: { state: string; left_ms?: number; token?: string; reason?: string };
}

/** The folder from the place where the compiled tests are. */
const VECTORS = new URL("../../../../tests/vectors/", import.meta.url);

class Player {
  readonly #reading = { monotonic: 1_000_000, wall: 1_000_000 };
  readonly #clock = new Clock(() => ({ ...this.#reading }));
  #hold = new Hold({ fields: { id: "" }, ttlMs: 1, waits: true }, 1, 0);
  /** The end of the wait, for which this client has no option, but a signal. */
  #deadline = Number.POSITIVE_INFINITY;
  /** What no step `sends` has named yet. */
  sent: Send[] = [];
  readonly #asked: Send[] = [];
  #unanswered: Send[] = [];

  play(step: Partial<Steps>): void {
    if (step.sends) {
      this.#sends(step.sends);
    } else if (step.is) {
      this.#compare(step.is);
    } else {
      assert.equal(this.sent.length, 0, `it also sends ${JSON.stringify(this.sent)}`);
      if (step.start) this.#start(step.start);
      if (step.answers) this.#answer(step.answers);
      if (step.linger !== undefined) this.#hold.mayLinger = step.linger;
      if (step.release) this.#hold.release(this.#clock.now());
      if (step.clock) this.#advance(step.clock);
      const now = this.#clock.now();
      for (let send = this.#hold.next(now); send; send = this.#hold.next(now)) this.sent.push(send);
    }
  }

  #start({ nodes, ttl_ms: ttlMs, wait: waits, timeout_ms: timeoutMs, locks }: Steps["start"]): void {
    const now = this.#clock.now();
    this.#hold = new Hold({ fields: { id: "0123456789abcdef0123456789abcdef", locks }, ttlMs, waits }, nodes, now);
    if (timeoutMs !== null) this.#deadline = now + timeoutMs;
  }

  #sends(said: Steps["sends"]): void {
    const send = this.sent.shift();
    assert(send, "it sends nothing");
    this.#asked.push(send);
    this.#unanswered.push(send);
    const body = JSON.parse(send.body);
    const fields = Object.keys(said.body).map((field) => [field, body[field] ?? null]);
    assert.deepEqual({ node: send.node, path: `/v1/${send.call}`, body: Object.fromEntries(fields) }, said);
  }

  #answer({ send: number, failed, status = 0, body }: Steps["answers"]): void {
    const send = number === undefined ? this.#unanswered.at(-1) : this.#asked.findLast(({ body }) => JSON.parse(body).send === number);
    assert(send, "nothing was asked");
    this.#unanswered = this.#unanswered.filter((other) => other !== send);
    const now = this.#clock.now();
    if (failed !== undefined) this.#hold.failed(send.number, failed, now);
    else this.#hold.answered(send.number, { status, text: typeof body === "string" ? body : JSON.stringify(body) }, now);
  }

  #advance(by: Steps["clock"]): void {
    this.#reading.monotonic += by.monotonic_ms;
    this.#reading.wall += by.wall_ms;
    const now = this.#clock.now();
    if (now >= this.#deadline) this.#hold.timeOut(now);
  }

  #compare(said: Steps["is"]): void {
    const { state } = this.#hold;
    const now = this.#clock.now();
    const isTooLate = state.is === "released" && now >= this.#deadline;
    const seen = {
      state: isTooLate ? "refused" : state.is,
      left_ms: state.is === "held" ? Math.round(state.until - now) : 0,
      token: state.is === "held" ? String(state.grants[0].token) : null,
      reason: isTooLate ? "timeout" : "reason" in state ? state.reason : "",
    };
    assert.deepEqual(Object.fromEntries(Object.keys(said).map((field) => [field, seen[field as keyof typeof seen]])), said);
  }
}

for (const file of readdirSync(VECTORS).filter((name) => name.endsWith(".json"))) {
  test(`${file} is played as written`, () => {
    const { steps } = JSON.parse(readFileSync(new URL(file, VECTORS), "utf8")) as { steps: Partial<Steps>[] };
    const player = new Player();
    for (const [number, step] of steps.entries()) {
      try {
        player.play(step);
      } catch (error) {
        (error as Error).message = `step ${number + 1}, ${JSON.stringify(step)}: ${(error as Error).message}`;
        throw error;
      }
    }
    assert.equal(player.sent.length, 0, `it also sends ${JSON.stringify(player.sent)}`);
  });
}
