export const DEFAULT_PORT = 7402;
const CREDENTIALS_ERROR = "has a user name or password; remove it, and use the token option or LEASEHOLD_TOKEN";

/** Parses a list of nodes into base URLs without a trailing slash. `usesTls` applies to entries without a scheme. */
export function parseNodes(list: string, usesTls: boolean): string[] {
  const entries = list.split(/[,;\s]+/).map((entry) => entry.replace(/^["']+|["']+$/g, ""));
  const nodes = entries.flatMap((entry, index) =>
    entry ? toBaseUrl(entry, usesTls, (failure) => invalidEntryError(entries.slice(index), failure)) : [],
  );
  if (nodes.length === 0) throw new TypeError(`nodes: must not be empty; expected an address such as "127.0.0.1:${DEFAULT_PORT}"`);
  return nodes;
}

/**
 * Returns the error for the first of `entries`. A password may contain list separators and so span several entries, which is why everything
 * before the last "@" is redacted.
 */
function invalidEntryError(entries: readonly string[], failure: string): Error {
  const withCredentials = entries.filter((entry) => entry.includes("@")).at(-1);
  const redacted = (withCredentials ?? entries[0] ?? "").replace(/^.*@/, "").replace(/([?#]).*/, "$1…");
  return new TypeError(`nodes: ${JSON.stringify(redacted)} ${withCredentials === undefined ? failure : CREDENTIALS_ERROR}`);
}

function toBaseUrl(entry: string, usesTls: boolean, invalid: (failure: string) => Error): string {
  const [, scheme, authority = ""] = /^(?:([a-z][a-z0-9+.-]*):\/\/)?([^/?#]*)/i.exec(entry) ?? [];
  if (scheme !== undefined && !/^https?$/i.test(scheme)) throw invalid("has an unsupported scheme; use http:// or https://");
  if (/[?#]/.test(entry)) throw invalid("has a query or fragment; use host:port, optionally with a path");
  const port = /^(?:\[.*\]|[^:]*):([^:\]]+)$/.exec(authority.replace(/^.*@/, ""))?.[1];
  if (port !== undefined && !(/^\d+$/.test(port) && Number(port) >= 1 && Number(port) <= 65_535)) {
    throw invalid("has an invalid port; use a number from 1 to 65535");
  }
  let url: URL;
  try {
    url = new URL(scheme === undefined ? `${usesTls ? "https" : "http"}://${entry}` : entry);
  } catch {
    throw invalid("has no valid host; use host:port, [IPv6]:port, http://… or https://…");
  }
  if (url.username !== "" || url.password !== "") throw invalid(CREDENTIALS_ERROR);
  if (scheme === undefined && port === undefined) url.port = String(DEFAULT_PORT);
  return url.href.replace(/\/+$/, "");
}
