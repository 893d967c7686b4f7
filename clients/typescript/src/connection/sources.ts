import { importBuiltin } from "../common/builtin.js";

/** A literal value, or a file that contains the value, with the environment variable that named the file. */
export type Source = { readonly text: string } | { readonly file: string; readonly variable: string };

/** Returns a function that reads the source's current value, and throws a `TypeError` if the file cannot be read. */
export async function createReader(source: Source): Promise<() => string> {
  if ("text" in source) return () => source.text;
  const { readFileSync } = await importBuiltin("fs");
  return () => {
    try {
      return decode(readFileSync(source.file));
    } catch (cause) {
      throw new TypeError(`cannot read ${source.variable}: ${(cause as Error).message}`, { cause });
    }
  };
}

export function trimQuotes(text: string): string {
  return text.replace(/^["'\s]+|["'\s]+$/g, "");
}

/** Decodes UTF-8, or UTF-16 in either byte order. The result has no byte order mark, and its lines end with LF. */
function decode(bytes: Buffer): string {
  const [first, second] = bytes;
  // UTF-8 text contains no zero bytes, so the position of one reveals the byte order of UTF-16 that has no byte order mark.
  const isLittleEndian = (first === 0xff && second === 0xfe) || (first !== 0 && second === 0);
  const isBigEndian = (first === 0xfe && second === 0xff) || (first === 0 && second !== 0);
  if (isBigEndian) bytes.swap16();
  const text = bytes.toString(isLittleEndian || isBigEndian ? "utf16le" : "utf8");
  return text.replace(/^\ufeff+/, "").replace(/\r\n?/g, "\n");
}
