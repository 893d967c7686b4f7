import assert from "node:assert/strict";
import { test } from "node:test";

import { encodeFrame, FrameReader, PING, TEXT } from "../src/connection/frames.js";

const LENGTHS = [0, 1, 2, 3, 125, 126, 65_535, 65_536];

/** Returns an unmasked frame. `first` is its first byte. */
function frame(first: number, payload: string | Buffer): Buffer {
  const bytes = Buffer.from(payload);
  const { length } = bytes;
  const header = Buffer.alloc(length < 126 ? 2 : length < 65_536 ? 4 : 10);
  header.set([first, length < 126 ? length : length < 65_536 ? 126 : 127]);
  if (header.length === 4) header.writeUInt16BE(length, 2);
  if (header.length === 10) header.writeUInt32BE(length, 6);
  return Buffer.concat([header, bytes]);
}

test("frames of every length class are masked", () => {
  const mask = Buffer.from("f1e2d3c4", "hex");
  for (const length of LENGTHS) {
    const plain = frame(0x81, "x".repeat(length));
    const [header, payload] = [plain.subarray(0, plain.length - length), plain.subarray(plain.length - length)];
    header.writeUInt8(header.readUInt8(1) | 0x80, 1);
    const masked = Buffer.concat([header, mask, payload.map((byte, at) => byte ^ mask.readUInt8(at % 4))]);
    assert.deepEqual(encodeFrame(TEXT, "x".repeat(length), mask.readUInt32BE()), masked);
  }
});

test("messages are reassembled wherever the stream is split", () => {
  const umlaut = Buffer.from("ä");
  const fragments = [frame(0x01, umlaut.subarray(0, 1)), frame(0x89, "ping"), frame(0x00, ""), frame(0x80, umlaut.subarray(1))];
  const stream = Buffer.concat([...fragments, ...LENGTHS.map((length) => frame(0x81, "x".repeat(length)))]);
  for (const step of [1, 7, stream.length]) {
    const seen: [number, string][] = [];
    const reader = new FrameReader((opcode, payload) => seen.push([opcode, payload.toString()]));
    for (let at = 0; at < stream.length; at += step) assert(reader.read(stream.subarray(at, at + step)));
    assert.deepEqual(seen, [[PING, "ping"], [TEXT, "ä"], ...LENGTHS.map((length) => [TEXT, "x".repeat(length)])]);
  }
});

test("protocol violations are rejected", () => {
  const violations = {
    "reserved bit": frame(0xc1, ""),
    binary: frame(0x82, ""),
    "continuation without a start": frame(0x80, ""),
    "text within a message": Buffer.concat([frame(0x01, ""), frame(0x81, "")]),
    "fragmented ping": frame(0x09, ""),
    "long ping": frame(0x89, "x".repeat(126)),
    masked: encodeFrame(TEXT, "", 1),
    "huge length": Buffer.from([0x81, 127, ...Array(8).fill(0xff)]),
    "huge in total": Buffer.concat([frame(0x01, Buffer.alloc(2 ** 21)), frame(0x80, "x")]),
  };
  for (const [name, bytes] of Object.entries(violations)) assert.equal(new FrameReader(assert.fail as () => void).read(bytes), false, name);
});
