import { ClusterError } from "../common/errors.js";
import type { Fields } from "../common/fields.js";
import type { Mode } from "../common/grant.js";
import { clearTimeout, monotonic, setBackgroundTimeout, type Timer } from "../common/runtime.js";
import { type HoldRequest, validateHold } from "./hold-request.js";

/** The longest delay that a timer supports. */
const TIMER_MAX_MS = 2 ** 31 - 1;
/** A grant of more permits has no slots. */
const SLOTS_MAX = 256;

interface TableHold {
  readonly request: HoldRequest;
  /** The current response to the request. */
  response: Fields;
  grantedAt: number;
  expiryTimer?: Timer;
}

/** One hold's use of one lock. It outlives the hold as a reservation or a lock delay. */
interface Claim {
  readonly hold: TableHold;
  readonly lock: {
    name: string;
    mode: Mode;
    permits: number | undefined;
    limit: number | undefined;
    token?: string;
    slot?: number;
    slots?: number[];
  };
  state: "waiting" | "held" | "reserved" | "delayed";
  /** The end of the reservation or lock delay. */
  endsAt: number;
}

/** The locking rules of a cluster, in memory. */
export class LockTable {
  /** All events. The revision of an event is its position, from 1. */
  readonly events: (Fields & { readonly name: string })[] = [];
  /** Called after each change. */
  readonly listeners = new Set<() => void>();
  /** The queued and granted holds by id, in arrival order. */
  readonly #holds = new Map<string, TableHold>();
  /** In arrival order. */
  #claims: Claim[] = [];
  #lastToken = 0;

  /** The sorted names of the locks in use. */
  get names(): string[] {
    return [...new Set(this.#claims.map(({ lock }) => lock.name))].sort();
  }

  hold(request: HoldRequest): TableHold {
    const known = this.#holds.get(request.id);
    if (known !== undefined) return known;
    if (request.token !== undefined) return { request, response: { state: "lost", reason: "forced" }, grantedAt: 0 };
    validateHold(request);
    const hold: TableHold = { request, response: { state: "waiting" }, grantedAt: 0 };
    const claims = request.locks.map(({ name, mode = "exclusive", permits, limit }): Claim => {
      const other = limit && this.#claimsOn(name).find(({ lock }) => lock.limit !== undefined && lock.limit !== limit);
      if (other) throw new ClusterError(`the semaphore is in use with the limit ${other.lock.limit}`, "LIMIT_CONFLICT");
      return { hold, lock: { name, mode: limit ? "permits" : mode, permits, limit }, state: "waiting", endsAt: 0 };
    });
    const isBlocked = claims.some((claim) => this.#isBlocked(claim));
    if (isBlocked && request.wait_ms === undefined) return { ...hold, response: { state: "refused", reason: "held" } };
    if (isBlocked && this.#wouldDeadlock(actorOf(hold), claims)) return { ...hold, response: { state: "refused", reason: "deadlock" } };
    this.#holds.set(request.id, hold);
    this.#claims.push(...claims);
    if (isBlocked) for (const claim of claims) this.#emit("queued", claim);
    else this.#grant(hold, claims);
    this.#notify();
    return hold;
  }

  /** Starts the TTL of a hold's grants again. Without this call, they never expire. */
  renew(id: string): void {
    const hold = this.#holds.get(id);
    if (hold === undefined) return;
    const expire = () => {
      if (hold.response.state !== "held") return;
      this.#end(hold, { reason: "expired" });
      this.#grantWaiters();
    };
    clearTimeout(hold.expiryTimer);
    hold.expiryTimer = setBackgroundTimeout(expire, Math.min(hold.request.ttl_ms, TIMER_MAX_MS));
  }

  release(id: string): void {
    const hold = this.#holds.get(id);
    if (hold !== undefined) this.#end(hold, { reason: "released" });
    this.#grantWaiters();
  }

  forceRelease(name: string, note: string): void {
    if (!this.#claimsOn(name).some(({ state }) => state === "held" || state === "reserved")) {
      throw new Error(`cannot lose ${name}: it is not held; call lose while the code under test holds the lock`);
    }
    for (const claim of this.#claimsOn(name)) {
      if (claim.state === "reserved") this.#remove(claim);
      if (claim.state !== "held") continue;
      this.#emit("force_released", claim, { reason: "forced", note });
      this.#keepUntil(claim, "delayed", monotonic() + (claim.hold.request.lock_delay_ms ?? 0));
      this.#end(claim.hold, { reason: "forced", note });
    }
    this.#grantWaiters();
  }

  /** Returns the response of `/v1/lock`. */
  describe(name: string): Fields {
    const now = monotonic();
    const inState = (state: Claim["state"]) => this.#claimsOn(name).filter((claim) => claim.state === state);
    const leftMs = ({ endsAt }: Claim) => Math.max(Math.ceil(endsAt - now), 1);
    return {
      name,
      holders: inState("held").map(({ lock, hold: { request, grantedAt } }) => {
        return { ...request, ...lock, held_ms: Math.floor(now - grantedAt), left_ms: request.ttl_ms };
      }),
      waiter_count: inState("waiting").length,
      reservations: inState("reserved").map((claim) => ({ ...claim.lock, owner: claim.hold.request.owner, left_ms: leftMs(claim) })),
      delay_left_ms: Math.max(0, ...inState("delayed").map(leftMs)),
      revision: this.events.length,
    };
  }

  #claimsOn(name: string): Claim[] {
    return this.#claims.filter(({ lock }) => lock.name === name);
  }

  /** Returns whether a waiting claim conflicts with the grants among `claims`, which are in arrival order, or the waiters ahead of it. */
  #isBlocked(claim: Claim, claims: readonly Claim[] = this.#claims): boolean {
    const { name, mode, limit = 0 } = claim.lock;
    let permits = claim.lock.permits ?? 0;
    let isEarlier = true;
    for (const other of claims) {
      if (other === claim) isEarlier = false;
      if (other === claim || other.lock.name !== name) continue;
      const isAhead = priorityOf(other) === priorityOf(claim) ? isEarlier : priorityOf(other) > priorityOf(claim);
      if (other.state === "waiting" && !isAhead) continue;
      permits += other.lock.permits ?? 0;
      if (mode === "exclusive" || mode !== other.lock.mode || other.state === "delayed" || permits > limit) return true;
    }
    return false;
  }

  /** Repeatedly discards the actors that can make progress. Those that remain wait for each other. */
  #wouldDeadlock(actor: string | undefined, claims: readonly Claim[]): boolean {
    if (actor === undefined) return false;
    const all = [...this.#claims, ...claims];
    let stuck = all.filter(({ state, hold }) => state === "waiting" && actorOf(hold) !== undefined);
    for (;;) {
      const actors = new Set(stuck.map(({ hold }) => actorOf(hold)));
      const blockers = all.filter(({ state, hold }) => (state === "held" || state === "waiting") && actors.has(actorOf(hold)));
      const remaining = stuck.filter((claim) => this.#isBlocked(claim, blockers));
      if (remaining.length === stuck.length) return actors.has(actor);
      stuck = remaining;
    }
  }

  #grantWaiters(): void {
    for (const claim of this.#claims.toSorted((a, b) => priorityOf(b) - priorityOf(a))) {
      if (claim.state !== "waiting" || this.#isBlocked(claim)) continue;
      const claims = this.#claims.filter(({ hold }) => hold === claim.hold);
      if (!claims.some((each) => this.#isBlocked(each))) this.#grant(claim.hold, claims);
    }
    this.#notify();
  }

  #grant(hold: TableHold, claims: readonly Claim[]): void {
    for (const claim of claims) {
      const { lock } = claim;
      if (lock.permits && lock.permits <= SLOTS_MAX) {
        const used = new Set(this.#claimsOn(lock.name).flatMap((other) => other.lock.slots ?? []));
        lock.slots = [];
        for (let slot = 0; lock.slots.length < lock.permits; slot++) {
          if (used.has(slot)) continue;
          lock.slots.push(slot);
          if (lock.permits === 1) lock.slot = slot;
        }
      }
      this.#lastToken += 1;
      lock.token = String(this.#lastToken);
      claim.state = "held";
      this.#emit("granted", claim);
    }
    const { ttl_ms, min_hold_ms } = hold.request;
    hold.grantedAt = monotonic();
    hold.response = { state: "held", ttl_ms, min_hold_ms, locks: claims.map(({ lock }) => lock) };
  }

  #end(hold: TableHold, cause: Fields): void {
    this.#holds.delete(hold.request.id);
    clearTimeout(hold.expiryTimer);
    hold.response = { state: "lost", ...cause };
    for (const claim of this.#claims.filter((each) => each.hold === hold)) {
      if (claim.state === "waiting") {
        this.#emit("wait_ended", claim, { reason: "cancelled" });
        this.#remove(claim);
      } else if (claim.state === "held") {
        const reason = cause.reason === "expired" ? "expired" : "released";
        const reservedUntil = hold.grantedAt + (hold.request.min_hold_ms ?? 0);
        const delayedUntil = reason === "expired" ? monotonic() + (hold.request.lock_delay_ms ?? 0) : 0;
        this.#emit(reason, claim, { reason });
        this.#keepUntil(claim, delayedUntil > reservedUntil ? "delayed" : "reserved", Math.max(reservedUntil, delayedUntil));
      }
    }
  }

  #keepUntil(claim: Claim, state: "reserved" | "delayed", endsAt: number): void {
    Object.assign(claim, { state, endsAt });
    const leftMs = Math.ceil(endsAt - monotonic());
    // A timer can fire early, so it checks the clock again.
    const checkAgain = () => {
      this.#keepUntil(claim, state, endsAt);
      this.#grantWaiters();
    };
    if (leftMs > 0) setBackgroundTimeout(checkAgain, leftMs);
    else this.#remove(claim);
  }

  #remove(claim: Claim): void {
    this.#claims = this.#claims.filter((other) => other !== claim);
  }

  #emit(type: string, { lock, hold }: Claim, details: Fields = {}): void {
    this.events.push({ type, revision: String(this.events.length + 1), ...lock, owner: hold.request.owner, ...details });
  }

  #notify(): void {
    for (const listener of [...this.listeners]) listener();
  }
}

function priorityOf({ hold }: Claim): number {
  return hold.request.priority ?? 0;
}

/** Returns the hold's party to deadlock detection. The same actor of another client id is another party. */
function actorOf({ request: { client, actor } }: TableHold): string | undefined {
  return actor ? `${client}/${actor}` : undefined;
}
