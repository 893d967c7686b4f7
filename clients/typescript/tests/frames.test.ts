import assert from "node:assert/strict";
import { test } from "node:test";

import { encodeFrame, TEXT } from "../src/connection/frames.js";

test("a frame's length uses the shortest encoding", () => {
  for (const [length, header] of Object.entries({ 125: "81fd", 126: "81fe007e", 65535: "81feffff", 65536: "81ff0000000000010000" })) {
    assert.equal(encodeFrame(TEXT, "x".repeat(Number(length)), 0).toString("hex"), `${header}00000000${"78".repeat(Number(length))}`);
  }
});
