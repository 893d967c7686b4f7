import { type Fields, numberField, stringField } from "../common/fields.js";
import { SLOW_DOWN_DEFAULT_MS, SLOW_DOWN_MAX_MS } from "./constants.js";

export interface Response {
  readonly status: number;
  /** Empty unless the body is a JSON object. */
  readonly body: Fields;
  /** The `Retry-After` header. */
  readonly retryAfter?: string | null | undefined;
}

/** `new` is a read or an acquire that is not queued yet. `ongoing` is a queued acquire or a release. */
export type RequestKind = "new" | "ongoing" | "renewal";

/** `final`: any node would respond in the same way. `failed`: another node may succeed. `slow-down`: the address gets too many requests. */
export type Verdict = "final" | "failed" | "slow-down";

const FINAL_STATUSES: ReadonlySet<number> = new Set([400, 401, 403, 405, 409, 413, 415, 429]);

/** Returns whether a response is the result of a hold or a release. Another server may also respond with status 200 and a `state`. */
export function isResult({ status, body: { state, locks, released } }: Response): boolean {
  if (status !== 200) return false;
  if (state === "held") return Array.isArray(locks) && locks.length > 0;
  return typeof released === "boolean" || state === "waiting" || state === "lost" || state === "refused";
}

/**
 * Classifies a response other than the result of the call. `delayMs` postpones new acquires and reads. No error is final for a renewal: a
 * lagging node may reject an access token that the others accept.
 */
export function classify({ status, body, retryAfter }: Response, kind: RequestKind): { verdict: Verdict; delayMs: number } {
  // Only a node's errors have a reason.
  const reason = stringField(body, "reason");
  const headerMs = /^\s*\d+\s*$/.test(retryAfter ?? "") ? Number(retryAfter) * 1_000 : 0;
  if (reason === "RATE_LIMITED" || reason === "BUSY") return slowDown(numberField(body, "retry_after_ms") ?? 0);
  if (!reason && status === 429 && kind === "new") return slowDown(headerMs);
  const isFinal = reason === "LEVEL_TOO_LOW" || (reason !== "" && FINAL_STATUSES.has(status));
  if (isFinal && kind !== "renewal") return { verdict: "final", delayMs: 0 };
  return { verdict: "failed", delayMs: Math.min(headerMs, SLOW_DOWN_MAX_MS) };
}

function slowDown(delayMs: number): { verdict: Verdict; delayMs: number } {
  return { verdict: "slow-down", delayMs: delayMs > 0 ? Math.min(delayMs, SLOW_DOWN_MAX_MS) : SLOW_DOWN_DEFAULT_MS };
}

/** Describes a response other than the result of the call, for an error message. */
export function describeResponse({ status, body }: Response): string {
  const reason = stringField(body, "reason");
  if (reason) return `${stringField(body, "message") || reason} (HTTP ${status})`;
  if (status === 429) return "HTTP 429 from a proxy, which limits the request rate";
  if (status >= 502 && status <= 504) return `HTTP ${status} from a proxy, which has no healthy node at the moment`;
  if (status === 404) return "HTTP 404 from a proxy or another server: it has no node at the moment, or the address is wrong";
  return `HTTP ${status} from a proxy or another server, not from a Leasehold node`;
}
