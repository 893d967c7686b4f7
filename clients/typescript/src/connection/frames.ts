// The client side of WebSocket framing (RFC 6455, section 5), for Node.js.

export const [TEXT, CLOSE, PING, PONG] = [0x1, 0x8, 0x9, 0xa];
const CONTINUATION = 0x0;
const [FINAL, RESERVED, OPCODE] = [0x80, 0x70, 0x0f];
const MASKED = 0x80;
/** The largest length that fits in the second byte, and the marker values for a 16-bit and a 64-bit extended length. */
const [SHORT_MAX, LENGTH_16, LENGTH_64] = [125, 126, 127];
/** The size of the largest message that a node sends. */
const MESSAGE_BYTES_MAX = 2 * 1024 * 1024;

/** Encodes a masked frame with the FIN bit set. `mask` must be a random 32-bit number. */
export function encodeFrame(opcode: number, payload: string | Buffer, mask: number): Buffer {
  const length = Buffer.byteLength(payload);
  const maskOffset = length <= SHORT_MAX ? 2 : length <= 0xffff ? 4 : 10;
  const start = maskOffset + 4;
  const frame = Buffer.allocUnsafe(start + length);
  frame[0] = FINAL | opcode;
  frame[1] = MASKED | (maskOffset === 2 ? length : maskOffset === 4 ? LENGTH_16 : LENGTH_64);
  if (maskOffset === 4) frame.writeUInt16BE(length, 2);
  if (maskOffset === 10) frame.writeBigUInt64BE(BigInt(length), 2);
  frame.writeUInt32BE(mask, maskOffset);
  if (typeof payload === "string") frame.write(payload, start);
  else payload.copy(frame, start);
  const view = new DataView(frame.buffer, frame.byteOffset + start, length);
  let offset = 0;
  for (; offset + 4 <= length; offset += 4) view.setInt32(offset, view.getInt32(offset) ^ mask);
  for (; offset < length; offset += 1) view.setUint8(offset, view.getUint8(offset) ^ (mask >>> (24 - 8 * (offset % 4))));
  return frame;
}

/** Decodes a server's byte stream into text messages and control frames. */
export class FrameReader {
  readonly #deliver: (opcode: number, payload: Buffer) => void;
  #chunks: Buffer[] = [];
  #bufferedBytes = 0;
  /** The number of bytes needed to make progress. Chunks are not concatenated until then, so a long frame is copied only once. */
  #neededBytes = 2;
  /** The fragments of an unfinished message. */
  #fragments: Buffer[] | undefined;
  #fragmentBytes = 0;

  constructor(deliver: (opcode: number, payload: Buffer) => void) {
    this.#deliver = deliver;
  }

  /** Returns false if the stream violates the protocol. */
  read(chunk: Buffer): boolean {
    this.#chunks.push(chunk);
    this.#bufferedBytes += chunk.length;
    if (this.#bufferedBytes < this.#neededBytes) return true;
    let bytes = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks);
    for (;;) {
      this.#neededBytes = 2;
      if (bytes.length < this.#neededBytes) break;
      const [first, second] = [bytes.readUInt8(0), bytes.readUInt8(1)];
      if (!this.#isValid(first, second)) return false;
      const start = second === LENGTH_64 ? 10 : second === LENGTH_16 ? 4 : 2;
      this.#neededBytes = start;
      if (bytes.length < this.#neededBytes) break;
      const length = start === 10 ? Number(bytes.readBigUInt64BE(2)) : start === 4 ? bytes.readUInt16BE(2) : second;
      if ((first & OPCODE) < CLOSE && this.#fragmentBytes + length > MESSAGE_BYTES_MAX) return false;
      this.#neededBytes = start + length;
      if (bytes.length < this.#neededBytes) break;
      this.#accept(first, bytes.subarray(start, start + length));
      bytes = bytes.subarray(start + length);
    }
    this.#chunks = bytes.length === 0 ? [] : [bytes];
    this.#bufferedBytes = bytes.length;
    return true;
  }

  #isValid(first: number, second: number): boolean {
    if (first & RESERVED || second & MASKED) return false;
    const opcode = first & OPCODE;
    if (opcode >= CLOSE) return opcode <= PONG && (first & FINAL) !== 0 && second <= SHORT_MAX;
    return opcode === (this.#fragments === undefined ? TEXT : CONTINUATION);
  }

  #accept(first: number, payload: Buffer): void {
    const opcode = first & OPCODE;
    if (first & FINAL && opcode !== CONTINUATION) {
      this.#deliver(opcode, payload);
      return;
    }
    this.#fragments ??= [];
    if (payload.length > 0) this.#fragments.push(payload);
    this.#fragmentBytes += payload.length;
    if (!(first & FINAL)) return;
    const message = Buffer.concat(this.#fragments);
    this.#fragments = undefined;
    this.#fragmentBytes = 0;
    this.#deliver(TEXT, message);
  }
}
