const ID_DIGITS = 32;
/** Random bytes are fetched in batches of this size, because each call takes microseconds. */
const RANDOM_BYTES = 1024;
const HEX = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, "0"));

/** The identity of this process, and a source of random ids. */
export interface Identity {
  /** The client id, used for deadlock detection. */
  readonly client: string;
  /** `user@host:pid`, or undefined if the runtime does not expose that information. */
  readonly owner: string | undefined;
  /** Returns 128 random bits, as 32 hexadecimal digits. */
  randomId(): string;
}

export function createIdentity(): Identity {
  let [digits, used] = ["", 0];
  const randomId = () => {
    if (used === digits.length) [digits, used] = [toHex(crypto.getRandomValues(new Uint8Array(RANDOM_BYTES))), 0];
    used += ID_DIGITS;
    return digits.slice(used - ID_DIGITS, used);
  };
  return { client: randomId(), owner: defaultOwner(), randomId };
}

function toHex(bytes: Uint8Array): string {
  let digits = "";
  for (const byte of bytes) digits += HEX[byte];
  return digits;
}

function defaultOwner(): string | undefined {
  // Deno would prompt the user for permissions.
  if (!globalThis.process?.versions?.node || "Deno" in globalThis) return undefined;
  const { hostname, userInfo } = process.getBuiltinModule("node:os");
  return `${currentUserName(userInfo)}@${hostname()}:${process.pid}`;
}

/** Returns the user name, or the uid if the user has no name, which is common in containers. */
function currentUserName(userInfo: () => { readonly username: string }): string {
  try {
    return userInfo().username;
  } catch {
    return `uid${process.getuid?.()}`;
  }
}
