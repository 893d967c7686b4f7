import type { TextDecoder, TextEncoder } from "node:util";

/** The 32-bit words before the text: the version, and the length of each of the two copies. */
const [VERSION, FIRST_LENGTH, HEADER_WORDS] = [0, 1, 4];
const HEADER_BYTES = HEADER_WORDS * Int32Array.BYTES_PER_ELEMENT;

/** The global classes are not used, because a test environment that emulates a page may lack them. */
const util = () => process.getBuiltinModule("node:util");
let encoder: TextEncoder | undefined;
let decoder: TextDecoder | undefined;

/**
 * A string in shared memory, which one thread writes and another reads. Neither ever waits for the other, which may be blocked or dead.
 *
 * The memory has room for two copies. The version's parity selects the current one. The writer fills the other copy, and then increments
 * the version. It can therefore overwrite a copy that is being read only after an increment, which the reader detects.
 */
export class SharedText {
  readonly #header: Int32Array;
  readonly #copies: readonly [Uint8Array, Uint8Array];
  /** The copy that the writer fills next. */
  #spare: 0 | 1 = 1;

  /** Returns the memory needed for a text of up to `capacity` bytes. */
  static sizeFor(capacity: number): number {
    return HEADER_BYTES + 2 * capacity;
  }

  constructor(memory: SharedArrayBuffer, offset: number, capacity: number) {
    const start = offset + HEADER_BYTES;
    this.#header = new Int32Array(memory, offset, HEADER_WORDS);
    this.#copies = [new Uint8Array(memory, start, capacity), new Uint8Array(memory, start + capacity, capacity)];
  }

  /** Changes with every write. */
  get version(): number {
    return Atomics.load(this.#header, VERSION);
  }

  /** Replaces the text. Returns false, and keeps the old text, if the new one does not fit. */
  write(text: string): boolean {
    encoder ??= new (util().TextEncoder)();
    const { read, written } = encoder.encodeInto(text, this.#copies[this.#spare]);
    if (read < text.length) return false;
    this.#publish(written);
    return true;
  }

  /** Replaces the text with an empty one. */
  clear(): void {
    this.#publish(0);
  }

  read(): { readonly version: number; readonly text: string } {
    decoder ??= new (util().TextDecoder)();
    for (;;) {
      const { version } = this;
      const current = parityOf(version);
      const bytes = this.#copies[current].slice(0, this.#header[FIRST_LENGTH + current]);
      // Unlike a load, an addition keeps the processor from delaying the reads above until after this check.
      if (Atomics.add(this.#header, VERSION, 0) === version) return { version, text: decoder.decode(bytes) };
    }
  }

  #publish(length: number): void {
    this.#header[FIRST_LENGTH + this.#spare] = length;
    const previousVersion = Atomics.add(this.#header, VERSION, 1);
    this.#spare = parityOf(previousVersion);
  }
}

function parityOf(version: number): 0 | 1 {
  return version % 2 === 0 ? 0 : 1;
}
