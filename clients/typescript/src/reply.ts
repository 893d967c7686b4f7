/** Why a lock was lost. */
export type LossReason = "released" | "expired" | "forced" | "cancelled" | "lease_closed" | "unknown";

export type Mode = "exclusive" | "shared" | "permits";

/** One held lock, with its fencing token. */
export interface Grant {
  readonly name: string;
  readonly mode: Mode;
  readonly token: bigint;
  /** The number of a single semaphore permit, from 0 to `limit - 1`. Absent for other grants, and below format level 5. */
  readonly slot?: number;
}

/** An undecoded response: the text of a plain HTTP response, or the parsed JSON from a WebSocket message. */
export type RawResponse = { readonly status: number } & ({ readonly text: string } | { readonly body: unknown });

/** A decoded response. */
export type Reply =
  | { readonly state: "held"; readonly ttlMs: number; readonly hasMinHold: boolean; readonly grants: readonly [Grant, ...Grant[]] }
  | { readonly state: "waiting" }
  | { readonly state: "lost"; readonly reason: LossReason; readonly note: string }
  | { readonly state: "refused"; readonly reason: "held" | "deadlock"; readonly cycle: readonly string[] }
  /** The response to a release. `reason` is set if the locks had already been lost. */
  | { readonly state: "ended"; readonly reason: LossReason | undefined }
  | ErrorReply;

type ErrorReply =
  /** A non-retryable error: every node would return the same. */
  | { readonly state: "failed"; readonly reason: string; readonly message: string }
  /** An invalid response or a retryable error. Another node may succeed. */
  | { readonly state: "unusable"; readonly reason: string; readonly failure: string };

const NON_RETRYABLE_STATUSES: ReadonlySet<number> = new Set([400, 401, 403, 405, 409, 413, 415, 429]);
const LOSS_REASONS: ReadonlySet<string> = new Set<LossReason>(["released", "expired", "forced", "cancelled", "lease_closed"]);
/** Maximum length of an unrecognized response body in an error message. */
const QUOTED_LENGTH_MAX = 200;

export type Fields = Readonly<Record<string, unknown>>;

export function parseReply(response: RawResponse): Reply {
  const body = bodyOf(response);
  return (response.status === 200 ? parseSuccess(body) : undefined) ?? parseError(response, body);
}

/** Classifies a response that is not a valid result. */
export function parseError(response: RawResponse, body: Fields): ErrorReply {
  const { status } = response;
  const reason = stringField(body, "reason");
  const message = stringField(body, "message");
  // An error without a `reason` comes from a proxy, so it is retryable.
  if (NON_RETRYABLE_STATUSES.has(status) && reason) return { state: "failed", reason, message: message || reason };
  const text = "text" in response ? response.text : (JSON.stringify(response.body) ?? "");
  return { state: "unusable", reason, failure: `HTTP ${status}, ${message || `not a Leasehold response: ${quoteTruncated(text)}`}` };
}

export function bodyOf(response: RawResponse): Fields {
  return "text" in response ? parseFields(response.text) : asFields(response.body);
}

function parseSuccess(body: Fields): Reply | undefined {
  const { state, ttl_ms: ttlMs, released } = body;
  const reason = stringField(body, "reason");
  if (typeof released === "boolean") return { state: "ended", reason: released || !reason ? undefined : parseLossReason(reason) };
  if (state === "held") {
    const grants = arrayField(body, "locks").map(parseGrant);
    return typeof ttlMs === "number" && ttlMs > 0 && areGrants(grants)
      ? { state, ttlMs, grants, hasMinHold: Boolean(body.min_hold_ms) }
      : undefined;
  }
  if (state === "waiting") return { state };
  if (state === "lost") return { state, reason: parseLossReason(reason), note: stringField(body, "note") };
  if (state === "refused")
    return { state, reason: reason === "deadlock" ? reason : "held", cycle: arrayField(body, "cycle").map(formatCycleEntry) };
  return undefined;
}

function parseGrant(lock: Fields): Grant | undefined {
  const { name, slot } = lock;
  const token = tokenField(lock);
  if (typeof name !== "string" || token === undefined) return undefined;
  const grant = { name, mode: parseMode(lock.mode), token };
  return typeof slot === "number" ? { ...grant, slot } : grant;
}

export function parseMode(mode: unknown): Mode {
  return mode === "shared" || mode === "permits" ? mode : "exclusive";
}

function areGrants(grants: (Grant | undefined)[]): grants is [Grant, ...Grant[]] {
  return grants.length > 0 && !grants.includes(undefined);
}

/** Describes one wait in a deadlock cycle. The node reports the actor as `client/actor`. */
function formatCycleEntry(waiter: Fields): string {
  const actor = stringField(waiter, "actor").split("/").at(-1);
  return `${stringField(waiter, "owner")}${actor && ` in ${actor}`} waits for ${stringField(waiter, "waits_for")}`;
}

function parseLossReason(text: string): LossReason {
  return LOSS_REASONS.has(text) ? (text as LossReason) : "unknown";
}

export function tokenField({ token }: Fields): bigint | undefined {
  return typeof token === "string" && /^\d+$/.test(token) ? BigInt(token) : undefined;
}

export function numberField(fields: Fields, name: string): number | undefined {
  const value = fields[name];
  return typeof value === "number" ? value : undefined;
}

export function stringField(fields: Fields, name: string): string {
  const value = fields[name];
  return typeof value === "string" ? value : "";
}

export function arrayField(fields: Fields, name: string): Fields[] {
  const value = fields[name];
  return Array.isArray(value) ? value.map(asFields) : [];
}

export function asFields(value: unknown): Fields {
  return typeof value === "object" && value !== null ? (value as Fields) : {};
}

export function parseFields(text: string): Fields {
  try {
    return asFields(JSON.parse(text));
  } catch {
    return {};
  }
}

function quoteTruncated(text: string): string {
  return JSON.stringify(text.length > QUOTED_LENGTH_MAX ? `${text.slice(0, QUOTED_LENGTH_MAX)}…` : text);
}
