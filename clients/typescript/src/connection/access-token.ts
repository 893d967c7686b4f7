import { trimQuotes } from "./sources.js";

/** A client's access token. A token from a file is reloaded when a node rejects it, so the file can be rotated. */
export class AccessToken {
  value: string | undefined;
  readonly #read: (() => string) | undefined;

  /** Throws if the token cannot be read or is not a valid header value. With `value`, it is not read until a node rejects that value. */
  constructor(read: (() => string) | undefined, value?: string) {
    this.#read = read;
    this.value = value ?? (read && validateToken(read()));
  }

  /** Reloads the token after a node has rejected it. Returns whether the current token differs from `rejected`. */
  reloadAfterRejection(rejected: string | undefined): boolean {
    try {
      if (this.#read !== undefined && this.value === rejected) this.value = validateToken(this.#read()) || rejected;
    } catch {
      // The file may be in the middle of an update. The next rejection reads it again.
    }
    return this.value !== rejected;
  }
}

function validateToken(text: string): string {
  const token = trimQuotes(text);
  if (/[^\t -~\x80-\xff]/.test(token)) throw new TypeError("token: contains line breaks or other invalid characters");
  return token;
}
