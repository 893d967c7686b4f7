import { DEFAULT_PORT, parseNodes } from "./connection/node-list.js";
import { trimQuotes } from "./connection/sources.js";
import type { TransportSettings } from "./connection/transport.js";
import type { LockReport } from "./lock-report.js";

/** Connection settings. All of them are optional. */
export interface LocksOptions {
  /**
   * The HTTP addresses of the nodes: `"10.0.0.1:7402"`, `"https://locks.example.org"`, or several, as an array or in one string.
   * Each is `[http://|https://]HOST[:PORT][/PREFIX]`. List every node, or one name with all their addresses.
   * Default: `LEASEHOLD_HTTP`, or `127.0.0.1:7402`; in a browser, the page's origin.
   */
  readonly nodes?: string | readonly string[];
  /** The namespace of the lock names. Default: `LEASEHOLD_NAMESPACE`, or `default`. */
  readonly namespace?: string;
  /**
   * An access token. It is sent only over TLS or to localhost. Default: the contents of the file
   * `LEASEHOLD_TOKEN_FILE`, or `LEASEHOLD_TOKEN` if that starts with `lht_`.
   */
  readonly token?: string;
  /**
   * CA certificates in PEM format, as printed by `leasehold secret ca`. Default: the contents of the file
   * `LEASEHOLD_TLS_CA`, or the system's trust store. Browsers use only their own trust store.
   */
  readonly ca?: string;
  /** The name that other clients see. Default: `user@host:pid`; in a browser, the client's address. */
  readonly owner?: string;
  /**
   * Called when a wait has lasted a second, with a message that names the holder or the failing node. It is called at most once
   * per wait, and at most every 10 s; waits for this client's own locks have a separate limit. Its errors are logged.
   * Default: `console.warn`.
   */
  readonly onWait?: (message: string) => void;
  /**
   * Called when an acquire ends, and when a held lock ends, but not for re-entries. Its errors are logged, and locking does not wait for
   * its promise. It must not block the event loop.
   */
  readonly onLock?: (report: LockReport) => void;
}

/** The settings resolved from {@link LocksOptions} and the environment. */
export interface Settings extends TransportSettings {
  readonly namespace: string | undefined;
  readonly owner: string | undefined;
}

/** Resolves the options, using environment variables for those that are omitted. */
export function resolveSettings(options: LocksOptions, variable: (name: string) => string | undefined = readEnvironment): Settings {
  const text = (given: string | undefined) => (given === undefined ? undefined : { text: given });
  const fileSource = (name: string) => {
    const file = variable(name);
    return file === undefined ? undefined : { file, variable: name };
  };
  const ca = text(options.ca) ?? fileSource("LEASEHOLD_TLS_CA");
  // `leasehold lock` uses the same variable to pass a fencing token to its command.
  const isAccessToken = variable("LEASEHOLD_TOKEN")?.startsWith("lht_");
  const token = text(options.token) ?? fileSource("LEASEHOLD_TOKEN_FILE") ?? text(isAccessToken ? variable("LEASEHOLD_TOKEN") : undefined);
  const given = options.nodes ?? variable("LEASEHOLD_HTTP") ?? pageOrigin() ?? `127.0.0.1:${DEFAULT_PORT}`;
  if (typeof given !== "string" && !(Array.isArray(given) && given.every((text) => typeof text === "string"))) {
    throw new TypeError(`nodes: ${JSON.stringify(given)} is not a string; expected an address such as "127.0.0.1:${DEFAULT_PORT}"`);
  }
  const nodes = parseNodes(typeof given === "string" ? given : given.join(), ca !== undefined);
  const insecure = nodes.find((node) => !isSecureEndpoint(node));
  if (token !== undefined && insecure !== undefined) {
    throw new TypeError(`nodes: refusing to send the token to ${insecure} unencrypted; use https://`);
  }
  return { nodes, namespace: options.namespace ?? variable("LEASEHOLD_NAMESPACE"), token, ca, owner: options.owner };
}

/** Returns whether the endpoint uses TLS or is on the loopback interface. */
function isSecureEndpoint(node: string): boolean {
  const { protocol, hostname } = new URL(node);
  return protocol === "https:" || /^(localhost|.*\.localhost|127(\.\d+){3}|\[::1\])$/.test(hostname);
}

/** Returns the origin of the web page, or `undefined` outside a browser. */
function pageOrigin(): string | undefined {
  const origin = (globalThis as { location?: { origin?: string } }).location?.origin;
  return origin?.startsWith("http") ? origin : undefined;
}

/** Reads an environment variable. Trims surrounding whitespace and quotes, because some launchers pass them through. */
function readEnvironment(name: string): string | undefined {
  try {
    return trimQuotes(globalThis.process?.env?.[name] ?? "") || undefined;
  } catch {
    // Deno was started without --allow-env.
    return undefined;
  }
}
