import { importBuiltin } from "../common/builtin.js";

/** A literal value, or a file that contains the value, with the environment variable that named the file. */
export type Source = { readonly text: string } | { readonly file: string; readonly variable: string };

/** Returns a function that reads the source's current value, and throws a `TypeError` if the file cannot be read. */
export async function createReader(source: Source): Promise<() => string> {
  if ("text" in source) return () => source.text;
  const { readFileSync } = await importBuiltin("fs");
  return () => {
    try {
      const text = readFileSync(source.file, "utf8");
      // UTF-16 has zero bytes.
      if (text.includes("\0")) throw new Error(`${source.file} is not UTF-8 text: save it as UTF-8`);
      return text.replace(/^\ufeff/, "");
    } catch (cause) {
      throw new TypeError(`cannot read ${source.variable}: ${(cause as Error).message}`, { cause });
    }
  };
}

export function trimQuotes(text: string): string {
  return text.replace(/^["'\s]+|["'\s]+$/g, "");
}
