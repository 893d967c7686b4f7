/** Why a lock was lost. */
export type LossReason = "released" | "expired" | "forced" | "cancelled" | "lease_closed" | "unknown";

export type Mode = "exclusive" | "shared" | "permits";

/** One held lock, with its fencing token. */
export interface Grant {
  readonly name: string;
  readonly mode: Mode;
  readonly token: bigint;
}

/** A response: as text from a plain request, or already parsed from a WebSocket message. */
export type Answer = { readonly status: number } & ({ readonly text: string } | { readonly body: unknown });

/** What a node said. */
export type Reply =
  | { readonly state: "held"; readonly ttlMs: number; readonly grants: readonly [Grant, ...Grant[]] }
  | { readonly state: "waiting" }
  | { readonly state: "lost"; readonly reason: LossReason; readonly note: string }
  | { readonly state: "refused"; readonly reason: "held" | "deadlock"; readonly cycle: readonly string[] }
  /** The answer to a release. With a reason, the locks had been lost before. */
  | { readonly state: "ended"; readonly reason: LossReason | undefined }
  /** An error that every node would give. */
  | { readonly state: "failed"; readonly reason: string; readonly message: string }
  /** Nothing that counts: another node may do better. */
  | { readonly state: "none"; readonly problem: string };

const FINAL: ReadonlySet<number> = new Set([400, 401, 403, 405, 409, 413, 415, 429]);
const LOSS_REASONS: ReadonlySet<string> = new Set<LossReason>(["released", "expired", "forced", "cancelled", "lease_closed"]);
/** Of a text that no node wrote. */
const SHOWN_MAX = 200;
/** Of many shared holders, only this many are named. */
const OWNERS_MAX = 3;

type Fields = Readonly<Record<string, unknown>>;

export function read(answer: Answer): Reply {
  const { status } = answer;
  const body = bodyOf(answer);
  const reply = status === 200 ? meant(body) : undefined;
  if (reply !== undefined) return reply;
  const reason = textOf(body, "reason");
  const message = textOf(body, "message");
  // Without a reason, it is a proxy that said so.
  if (FINAL.has(status) && reason) return { state: "failed", reason, message: message || reason };
  const text = "text" in answer ? answer.text : (JSON.stringify(answer.body) ?? "");
  return { state: "none", problem: `HTTP ${status}, ${message || `not a Leasehold response: ${shown(text)}`}` };
}

/** The owners in a response of `/v1/lock`. Empty if there are none. */
export function holdersOf(answer: Answer): string {
  const owners = listOf(bodyOf(answer), "holders").map((holder) => textOf(holder, "owner"));
  return owners.slice(0, OWNERS_MAX).join(", ") + (owners.length > OWNERS_MAX ? " and others" : "");
}

function bodyOf(answer: Answer): Fields {
  return "text" in answer ? parsed(answer.text) : fieldsOf(answer.body);
}

function meant(body: Fields): Reply | undefined {
  const { state, ttl_ms: ttlMs, released } = body;
  const reason = textOf(body, "reason");
  if (typeof released === "boolean") return { state: "ended", reason: released || !reason ? undefined : lossReason(reason) };
  if (state === "held") {
    const grants = listOf(body, "locks").map(grant);
    return typeof ttlMs === "number" && ttlMs > 0 && areGrants(grants) ? { state, ttlMs, grants } : undefined;
  }
  if (state === "waiting") return { state };
  if (state === "lost") return { state, reason: lossReason(reason), note: textOf(body, "note") };
  if (state === "refused") return { state, reason: reason === "deadlock" ? reason : "held", cycle: listOf(body, "cycle").map(step) };
  return undefined;
}

function grant(lock: Fields): Grant | undefined {
  const { name, mode, token } = lock;
  if (typeof name !== "string" || typeof token !== "string" || !/^\d+$/.test(token)) return undefined;
  return { name, mode: mode === "shared" || mode === "permits" ? mode : "exclusive", token: BigInt(token) };
}

function areGrants(grants: (Grant | undefined)[]): grants is [Grant, ...Grant[]] {
  return grants.length > 0 && !grants.includes(undefined);
}

/** One who waits in a cycle. Its actor stands behind the name of its process. */
function step(waiter: Fields): string {
  const actor = textOf(waiter, "actor").split("/").at(-1);
  return `${textOf(waiter, "owner")}${actor && ` in ${actor}`} waits for ${textOf(waiter, "waits_for")}`;
}

function lossReason(text: string): LossReason {
  return LOSS_REASONS.has(text) ? (text as LossReason) : "unknown";
}

function textOf(fields: Fields, name: string): string {
  const value = fields[name];
  return typeof value === "string" ? value : "";
}

function listOf(fields: Fields, name: string): Fields[] {
  const value = fields[name];
  return Array.isArray(value) ? value.map(fieldsOf) : [];
}

export function fieldsOf(value: unknown): Fields {
  return typeof value === "object" && value !== null ? (value as Fields) : {};
}

export function parsed(text: string): Fields {
  try {
    return fieldsOf(JSON.parse(text));
  } catch {
    return {};
  }
}

function shown(text: string): string {
  return JSON.stringify(text.length > SHOWN_MAX ? `${text.slice(0, SHOWN_MAX)}…` : text);
}
