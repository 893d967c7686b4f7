import assert from "node:assert/strict";
import { test } from "node:test";
import { axisMax, barPath, linePath } from "../../crates/frontend/src/http/console/plot.js";

const samples = (...values) => values.map((value, index) => [10 * index, value]);

test("the axis ends at a round number at or above the peak", () => {
  assert.deepEqual([0, 0.3, 1, 1.1, 5, 51, 1_000].map(axisMax), [1, 1, 1, 2, 5, 100, 1_000]);
});

test("a line breaks at a missing value but not at zero", () => {
  assert.equal(linePath(samples(0, 5, null, 10), 10), "M0,100h0L10,50M30,0h0");
});

test("bars are drawn only for values above zero", () => {
  assert.equal(barPath(samples(0, 1, null), 2), "M10,50V100");
});
