import assert from "node:assert/strict";
import test from "node:test";

import { shellOperands, escapeInvisible, shellQuote, formatDuration } from "../../crates/frontend/src/http/console/words.js";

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
