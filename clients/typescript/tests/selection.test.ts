// Runs the vectors of tests/vectors/selection.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { NEVER } from "../src/common/clock.js";
import { asFields } from "../src/common/fields.js";
import * as constants from "../src/selection/constants.js";
import { Liveness } from "../src/selection/liveness.js";
import { Pool } from "../src/selection/pool.js";
import { classify, describeResponse } from "../src/selection/verdict.js";

const load = (name: string) =>
  JSON.parse(readFileSync(new URL(`../../../../tests/vectors/selection/${name}.json`, import.meta.url), "utf8"));

test("the constants match the shared table", () => {
  assert.deepEqual(Object.fromEntries(Object.entries(constants).map(([name, value]) => [name.toLowerCase(), value])), load("constants"));
});

test("responses are classified and described", () => {
  for (const { status, body, retry_after: retryAfter, request = "new", verdict, delay_ms: delayMs, message } of load("responses")) {
    const response = { status, body: asFields(body), retryAfter };
    assert.deepEqual({ ...classify(response, request), message: describeResponse(response) }, { verdict, delayMs, message });
  }
});

for (const { what, steps } of load("pool")) {
  test(`pool: ${what}`, () => {
    const pool = new Pool<string>();
    for (const step of steps) {
      const { at, address, since = 0 } = step;
      let [reconnect, search] = [false, false];
      if (step.do === "start") pool.replace([], step.addresses);
      else if (step.do === "replace") pool.replace(step.removed ?? [], step.added ?? []);
      else if (step.do === "success") pool.onSuccess(address, at);
      else if (step.do === "failure") reconnect = pool.onFailure(address, since, at);
      else if (step.do === "timeout") reconnect = pool.onTimeout(address, since, at);
      else if (step.do === "role") search = pool.onRole(address, step.leader, at);
      else if (step.do === "delay") pool.delay(address, step.delay_ms, at);
      else assert.fail(`unknown step ${step.do}`);
      const state = { ...step, order: pool.addresses, not_before: pool.notBefore };
      assert.deepEqual({ ...state, reconnect, search }, { ...state, reconnect: false, search: false, ...step });
    }
  });
}

for (const { what, steps } of load("liveness")) {
  test(`liveness: ${what}`, () => {
    let liveness = new Liveness(0);
    for (const step of steps) {
      if (step.do === "open") liveness = new Liveness(step.round_trip_ms);
      else if (step.do === "busy") liveness.onBusy(step.at);
      else if (step.do === "message") liveness.onMessage(step.at, step.round_trip_ms ?? NEVER);
      else assert.equal(liveness.check(step.at, step.busy), step.action, `at ${step.at}`);
      assert.equal(liveness.dueAt, step.due_at ?? NEVER, `at ${step.at}`);
    }
  });
}
