import { arrayField, type Fields, stringField, tokenField } from "../common/fields.js";
import { type Grant, type LossReason, parseMode, parseSlots } from "../common/grant.js";

/** The result of a hold, a loss poll or a release. */
export type Reply =
  | { readonly state: "held"; readonly ttlMs: number; readonly grants: readonly [Grant, ...Grant[]] }
  | { readonly state: "waiting"; readonly aheadCount: number }
  | { readonly state: "lost"; readonly reason: LossReason; readonly note: string }
  | { readonly state: "refused"; readonly reason: "held" | "deadlock"; readonly cycle: readonly string[] }
  /** The response to a release. `reason` is set if the locks had already been lost. */
  | { readonly state: "ended"; readonly reason: LossReason | undefined };

const LOSS_REASONS: ReadonlySet<string> = new Set<LossReason>(["released", "expired", "forced", "cancelled", "lease_closed"]);

/** Decodes the body of a response with status 200. Returns undefined if a node would not send it. */
export function parseReply(body: Fields): Reply | undefined {
  const { state, ttl_ms: ttlMs, ahead, released } = body;
  const reason = stringField(body, "reason");
  if (typeof released === "boolean") return { state: "ended", reason: released || !reason ? undefined : parseLossReason(reason) };
  if (state === "held") {
    const grants = arrayField(body, "locks").map(parseGrant);
    return typeof ttlMs === "number" && ttlMs > 0 && areGrants(grants) ? { state, ttlMs, grants } : undefined;
  }
  if (state === "waiting") return { state, aheadCount: typeof ahead === "number" ? ahead : 0 };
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
  const slots = parseSlots(lock);
  if (slots === undefined) return grant;
  return typeof slot === "number" ? { ...grant, slot, slots } : { ...grant, slots };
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
