/** Limits a token or CA file, because a wrong path may name a database or /dev/zero. */
const FILE_BYTES_MAX = 16 << 20;
const CHUNK_BYTES = 64 << 10;

/** A literal value, or a file that contains the value, with the environment variable that named the file. */
export type Source = { readonly text: string } | { readonly file: string; readonly variable: string };

/** Returns a function that reads the source's current value, and throws a `TypeError` if the file cannot be read. */
export function createReader(source: Source): () => string {
  if ("text" in source) return () => source.text;
  return () => {
    try {
      const text = readText(source.file);
      // UTF-16 has zero bytes.
      if (text.includes("\0")) throw new Error(`${source.file} is not UTF-8 text: save it as UTF-8`);
      return text;
    } catch (cause) {
      throw new TypeError(`cannot read ${source.variable}: ${(cause as Error).message}`, { cause });
    }
  };
}

/** Reads a file, pipe or device as UTF-8, without a byte order mark. */
function readText(path: string): string {
  const fs = process.getBuiltinModule("node:fs");
  const descriptor = fs.openSync(path, "r");
  try {
    const [chunk, decoder] = [new Uint8Array(CHUNK_BYTES), new TextDecoder()];
    let text = "";
    for (let total = 0; total <= FILE_BYTES_MAX;) {
      const count = fs.readSync(descriptor, chunk);
      text += decoder.decode(chunk.subarray(0, count), { stream: count > 0 });
      if (count === 0) return text;
      total += count;
    }
    throw new Error(`${path} is larger than ${FILE_BYTES_MAX >> 20} MiB: check that this is the right file`);
  } finally {
    fs.closeSync(descriptor);
  }
}

export function trimQuotes(text: string): string {
  return text.replace(/^["'\s]+|["'\s]+$/g, "");
}
