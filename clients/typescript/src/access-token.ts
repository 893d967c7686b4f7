import { trimQuotes } from "./settings.js";

/** The access token of a client, which follows the rotations of its file. */
export class AccessToken {
  value: string | undefined;
  readonly #read: (() => string) | undefined;

  /** Throws if the token cannot be read or sent. */
  constructor(read: (() => string) | undefined) {
    this.#read = read;
    this.value = read && validateToken(read());
  }

  /** Call this after a node has rejected a token. Returns whether there is a different one now. */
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
