// Runs the test vectors that all clients share. tests/vectors/README.md defines the steps.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";

import { Clock } from "../src/common/clock.js";
import { asFields } from "../src/common/fields.js";
import { NO_CONNECTION, NO_RESPONSE } from "../src/connection/failure.js";
import { type Attempt, Hold } from "../src/hold/hold.js";

interface Steps {
  start: {
    nodes: number;
    ttl_ms: number;
    wait: boolean;
    timeout_ms: number | null;
    locks: unknown[];
    delay_ms?: number;
    loss_polls?: boolean;
  };
  sends: { path: string; body: Record<string, unknown>; quiet?: boolean };
  answers: { send?: number; to?: string; failed?: string; status?: number; body?: unknown };
  clock: { monotonic_ms: number; wall_ms: number; paused?: boolean; unpolled?: boolean };
  linger: boolean;
  delay_ms: number;
  release: object;
  is: { state: string; left_ms?: number; token?: string; reason?: string };
}

/** The vectors directory, relative to the compiled tests. */
const VECTORS = new URL("../../../../tests/vectors/", import.meta.url);

class VectorRunner {
  readonly #reading = { monotonic: 1_000_000, wall: 1_000_000 };
  readonly #clock = new Clock(() => ({ ...this.#reading }));
  #hold = new Hold({ fields: { id: "" }, ttlMs: 1, shouldWait: true }, 0);
  /** The wait deadline, which the public API expresses as an abort signal. */
  #deadline = Number.POSITIVE_INFINITY;
  /** Requests that no `sends` step has matched yet. */
  unmatched: Attempt[] = [];
  readonly #history: Attempt[] = [];
  /** Without the loss polls. */
  #unanswered: Attempt[] = [];
  #listsLossPolls = false;

  runStep(step: Partial<Steps>): void {
    if (step.sends) {
      this.#expectRequest(step.sends);
    } else if (step.is) {
      this.#expectState(step.is);
    } else {
      assert.equal(this.unmatched.length, 0, `unexpected requests: ${JSON.stringify(this.unmatched)}`);
      if (step.start) this.#start(step.start);
      const delayMs = step.start?.delay_ms ?? step.delay_ms;
      if (delayMs !== undefined) this.#hold.notBefore = this.#clock.now() + delayMs;
      if (step.answers) this.#respond(step.answers);
      if (step.linger !== undefined) this.#hold.mayLongPoll = step.linger;
      if (step.release) this.#hold.release(this.#clock.now());
      if (step.clock) this.#advance(step.clock);
      if (step.clock?.unpolled) return;
      const now = this.#clock.now();
      for (let send = this.#hold.next(now); send; send = this.#hold.next(now)) {
        if (send.call !== "await-loss" || this.#listsLossPolls) this.unmatched.push(send);
      }
    }
  }

  #start({ nodes, ttl_ms: ttlMs, wait: shouldWait, timeout_ms: timeoutMs, locks, loss_polls }: Steps["start"]): void {
    this.#listsLossPolls = loss_polls === true;
    const now = this.#clock.now();
    this.#hold = new Hold({ fields: { id: "0123456789abcdef0123456789abcdef", locks }, ttlMs, shouldWait }, now);
    this.#hold.addressCount = nodes;
    if (timeoutMs !== null) this.#deadline = now + timeoutMs;
  }

  #expectRequest(expected: Steps["sends"]): void {
    const send = this.unmatched.shift();
    assert(send, "expected a request, but none was sent");
    this.#history.push(send);
    if (send.call !== "await-loss") this.#unanswered.push(send);
    const body = JSON.parse(send.body);
    const fields = Object.keys(expected.body).map((field) => [field, body[field] ?? null]);
    assert.deepEqual({ path: `/v1/${send.call}`, body: Object.fromEntries(fields), quiet: send.isQuiet }, { quiet: false, ...expected });
  }

  #respond({ send: number, to, failed, status = 0, body }: Steps["answers"]): void {
    const isAddressed = ({ call, body }: Attempt) => `/v1/${call}` === (to ?? "/v1/hold") && JSON.parse(body).send === number;
    const send = number === undefined && to === undefined ? this.#unanswered.at(-1) : this.#history.findLast(isAddressed);
    assert(send, "no request to respond to");
    this.#unanswered = this.#unanswered.filter((other) => other !== send);
    const now = this.#clock.now();
    if (failed !== undefined)
      this.#hold.onFailure(send, { message: failed, severity: failed === "silence" ? NO_RESPONSE : NO_CONNECTION }, now);
    else this.#hold.onResponse(send, { status, body: asFields(body) }, now);
  }

  #advance(by: Steps["clock"]): void {
    this.#reading.monotonic += by.monotonic_ms;
    this.#reading.wall += by.wall_ms;
    const now = this.#clock.now();
    if (by.paused) this.#hold.onPause(now);
    if (now >= this.#deadline) this.#hold.timeOut(now);
  }

  #expectState(expected: Steps["is"]): void {
    const { state } = this.#hold;
    const now = this.#clock.now();
    const isTimedOut = state.kind === "released" && now >= this.#deadline;
    const actual = {
      state: isTimedOut ? "refused" : state.kind,
      left_ms: state.kind === "held" ? Math.round(state.deadline - now) : 0,
      token: state.kind === "held" ? String(state.grants[0].token) : null,
      reason: isTimedOut ? "timeout" : "reason" in state ? state.reason : "",
    };
    assert.deepEqual(Object.fromEntries(Object.keys(expected).map((field) => [field, actual[field as keyof typeof actual]])), expected);
  }
}

for (const file of readdirSync(VECTORS).filter((name) => name.endsWith(".json"))) {
  test(`test vector ${file} passes`, () => {
    const { steps } = JSON.parse(readFileSync(new URL(file, VECTORS), "utf8")) as { steps: Partial<Steps>[] };
    const runner = new VectorRunner();
    for (const [number, step] of steps.entries()) {
      try {
        runner.runStep(step);
      } catch (error) {
        (error as Error).message = `step ${number + 1}, ${JSON.stringify(step)}: ${(error as Error).message}`;
        throw error;
      }
    }
    assert.equal(runner.unmatched.length, 0, `unexpected requests: ${JSON.stringify(runner.unmatched)}`);
  });
}
