// The server side of a WebSocket, for the fake cluster.

import { createHash } from "node:crypto";
import type { IncomingMessage } from "node:http";
import type { Duplex } from "node:stream";

/** Returns an unmasked frame. `first` is its first byte. */
export function frame(first: number, payload: string | Buffer): Buffer {
  const bytes = Buffer.from(payload);
  const { length } = bytes;
  const header = Buffer.alloc(length < 126 ? 2 : length < 65_536 ? 4 : 10);
  header.set([first, length < 126 ? length : length < 65_536 ? 126 : 127]);
  if (header.length === 4) header.writeUInt16BE(length, 2);
  if (header.length === 10) header.writeUInt32BE(length, 6);
  return Buffer.concat([header, bytes]);
}

/** Decodes the masked frame at the start of `bytes`, if it is complete. */
export function unmask(bytes: Buffer): { first: number; payload: Buffer; rest: Buffer } | undefined {
  const [first = 0, second = 0] = bytes;
  const maskAt = second === 0xff ? 10 : second === 0xfe ? 4 : 2;
  if (bytes.length < maskAt + 4) return undefined;
  const length = maskAt === 10 ? bytes.readUInt32BE(6) : maskAt === 4 ? bytes.readUInt16BE(2) : second & 0x7f;
  const end = maskAt + 4 + length;
  if (bytes.length < end) return undefined;
  const payload = Buffer.from(bytes.subarray(maskAt + 4, end).map((byte, at) => byte ^ bytes.readUInt8(maskAt + (at % 4))));
  return { first, payload, rest: bytes.subarray(end) };
}

/** Completes the handshake, and passes each text message to `receive`. */
export function accept({ headers }: IncomingMessage, socket: Duplex, receive: (text: string) => void): void {
  const hash = createHash("sha1").update(`${headers["sec-websocket-key"]}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`).digest("base64");
  const fields = `Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Protocol: leasehold.v1\r\nSec-WebSocket-Accept: ${hash}`;
  socket.write(`HTTP/1.1 101 Switching Protocols\r\n${fields}\r\n\r\n`);
  let bytes: Buffer = Buffer.alloc(0);
  socket.on("data", (chunk: Buffer) => {
    bytes = Buffer.concat([bytes, chunk]);
    for (let next = unmask(bytes); next; next = unmask(bytes)) {
      bytes = next.rest;
      if (next.first === 0x81) receive(next.payload.toString());
      if (next.first === 0x88) socket.end(frame(0x88, next.payload));
    }
  });
}
