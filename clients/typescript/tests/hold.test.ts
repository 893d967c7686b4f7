// Tests for the parts of the hold state machine that the shared vectors leave open.

import assert from "node:assert/strict";
import { test } from "node:test";

import { NO_CONNECTION } from "../src/connection/failure.js";
import { Hold } from "../src/hold/hold.js";
import { errorForState } from "../src/hold/state-error.js";

const RESET = { message: "ECONNRESET", severity: NO_CONNECTION };
const GRANT = { status: 200, body: { state: "held", ttl_ms: 30_000, locks: [{ name: "orders", token: "1" }] } };

const start = (shouldWait = true) => new Hold({ fields: { id: "1" }, ttlMs: 30_000, shouldWait }, 0);
const send = (hold: Hold, now: number) => Object.assign(hold.next(now) ?? assert.fail("no request is due"), { url: "node" });
const messageOf = (hold: Hold) => errorForState(hold.state, ["orders"], hold.failure).message;

test("an expiry is attributed to a node only if the client was not paused", () => {
  const messageAfterFailure = (failedAt: number) => {
    const hold = start();
    hold.onResponse(send(hold, 0), GRANT, 0);
    hold.onFailure(send(hold, 7_500), RESET, failedAt);
    hold.checkDeadlines(60_000);
    return messageOf(hold);
  };
  assert.equal(messageAfterFailure(8_500), "lost orders: the lease was not renewed in time (node: ECONNRESET)");
  for (const late of [29_900, 60_000]) assert.match(messageAfterFailure(late), /may have been paused/);
});

test("renewals keep their interval until the maximum hold", () => {
  const hold = new Hold({ fields: { id: "1" }, ttlMs: 30_000, shouldWait: true, maxHoldMs: 25_000 }, 0);
  const sentAt: number[] = [];
  for (let now = 0; now < 25_000; now += 100) {
    const request = hold.next(now);
    if (request?.call !== "hold") continue;
    sentAt.push(now);
    hold.onResponse(request, GRANT, now);
  }
  assert.deepEqual(sentAt, [0, 7_500, 15_000, 22_500]);
});

test("a try-lock is retried for 3 s, even if every address has failed", () => {
  const hold = start(false);
  let now = 0;
  for (let request = hold.next(now); hold.state.kind === "waiting"; request = hold.next(now)) {
    if (request !== undefined) hold.onFailure(request, RESET, now);
    now = hold.wakeAt;
  }
  assert.deepEqual([now, hold.state.kind], [3_000, "failed"]);
});

test("a try-lock accepts a response that arrived while the event loop was blocked", () => {
  const hold = start(false);
  const request = send(hold, 0);
  hold.next(20_000);
  hold.onResponse(request, { status: 200, body: { state: "refused", reason: "held" } }, 20_001);
  assert.equal(hold.state.kind, "refused");
});

test("a deadlock error lists the waits in the cycle", () => {
  const hold = start();
  const cycle = [
    { actor: "5e1f/w1", owner: "ann@web-1:7", waits_for: "orders" },
    { actor: null, owner: "bob", waits_for: "stock" },
  ];
  hold.onResponse(send(hold, 0), { status: 200, body: { state: "refused", reason: "deadlock", cycle } }, 0);
  assert.equal(messageOf(hold), "waiting for orders would deadlock: ann@web-1:7 in w1 waits for orders, bob waits for stock");
});
