import assert from "node:assert/strict";
import test from "node:test";

import {
  escapeInvisible,
  formatDraining,
  formatDuration,
  formatPermits,
  formatSlots,
  formatStoredLimit,
  shellOperands,
  shellQuote,
} from "../../crates/frontend/src/http/console/words.js";

const semaphore = (limit, fields) => ({ limit, excluded: [], used_permits: 0, draining_slots: [], ...fields });

test("invisible characters are escaped", () => {
  assert.equal(escapeInvisible("a\u202Eb\u0000\n"), "a\\u{202e}b\\u{0}\\u{a}");
  assert.equal(escapeInvisible(" a b "), "\\u{20}a b\\u{20}");
  assert.equal(escapeInvisible("ملفات نسخ 🏳️‍🌈 ü"), "ملفات نسخ 🏳️‍🌈 ü");
  assert.equal(escapeInvisible("a\u200Db"), "a\\u{200d}b");
});

test("shell arguments are quoted", () => {
  assert.equal(shellQuote("jobs/1"), "jobs/1");
  assert.equal(shellQuote("it's $HOME"), `'it'\\''s $HOME'`);
  assert.equal(shellQuote("a\nb"), "$'a\\U0000000ab'");
  assert.equal(shellOperands("-x", "7"), "-- -x 7");
});

test("durations have at most two units", () => {
  assert.deepEqual([0, -5, 59_999, 60_000, 312_000, 7_500_000, 90_000_000].map(formatDuration), [
    "0 s",
    "0 s",
    "59 s",
    "1 min",
    "5 min 12 s",
    "2 h 5 min",
    "1 d 1 h",
  ]);
});

test("the capacity of a stored limit replaces the limit of a request", () => {
  const request = { mode: "permits", permits: 1, limit: 9 };
  assert.equal(formatPermits(request), "1 of 9 permits");
  assert.equal(formatPermits(request, semaphore(4, { excluded: [2] })), "1 of 3 permits");
  assert.equal(formatPermits(request, semaphore(0)), "1 permit");
});

test("runs of slots are ranges", () => {
  assert.equal(formatSlots([0]), "slot 0");
  assert.equal(formatSlots([0, 1, 2, 3, 6, 7, 9]), "slots 0–3, 6, 7, 9");
});

test("a stored limit names its excluded slots, and 0 is paused", () => {
  assert.equal(formatStoredLimit(semaphore(4)), "limit 4");
  assert.equal(formatStoredLimit(semaphore(8, { excluded: [2, 5] })), "limit 8, slots 2, 5 excluded");
  assert.equal(formatStoredLimit(semaphore(0)), "paused");
});

test("permits without slots drain too", () => {
  assert.equal(formatDraining(semaphore(4, { used_permits: 4 })), "");
  assert.equal(formatDraining(semaphore(2, { used_permits: 1, draining_slots: [3] })), "slot 3 draining");
  assert.equal(formatDraining(semaphore(100, { used_permits: 300 })), "200 permits draining");
});
