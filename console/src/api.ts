// Types and calls for the HTTP API in docs/reference/http.md. Responses match the output of `leasehold … -o json`.
// Fencing tokens are 64-bit integers, so they are encoded as strings.

import { Store } from "./cell.js";

export interface Mode {
  mode: string;
  permits?: number;
  /** The limit in the request. It does not count while the lock has a `Semaphore`. */
  limit?: number;
  slot?: number;
  /** Absent before format level 10, and for a grant of more than 256 permits. */
  slots?: number[];
}

/** The limit that the cluster stores for a lock, and its use. */
export interface Semaphore {
  limit: number;
  excluded: number[];
  /** Can exceed the capacity after the pool has shrunk. */
  used_permits: number;
  /** Slots that are still in use, although they are excluded or no longer below the limit. */
  draining_slots: number[];
}

export interface Holder extends Mode {
  token: string;
  owner: string;
  principal?: string;
  lease: string;
  held_ms: number;
  left_ms: number;
  /** The TTL of the last renewal, or the initial one. */
  ttl_ms?: number;
  renewed?: boolean;
  lock_delay_ms?: number;
  metadata: string;
  actor: string | null;
  value: string | null;
  value_hex?: string;
}

export interface Waiter extends Mode {
  position: number;
  owner: string;
  waited_ms: number;
  lease: string | null;
  actor: string | null;
  metadata: string;
  converts: string | null;
  priority?: number;
  /** Whether it requests more permits than the capacity of one of its locks, which may be another than this one. */
  oversized?: boolean;
}

/** The rest of the minimum hold of a grant that has ended. */
export interface Reservation extends Mode {
  token: string;
  owner: string;
  left_ms: number;
}

export interface LockKey {
  namespace: string;
  name: string;
}

export interface Lock extends LockKey {
  holders: Holder[];
  holder_count: number;
  /** In queue order: by priority, and then by arrival. */
  waiters: Waiter[];
  waiter_count: number;
  delay_left_ms: number;
  reservations?: Reservation[];
  semaphore?: Semaphore;
  last_lost: { token: string; reason: string | null; note: string; ago_ms: number } | null;
}

export interface Locks {
  locks: Lock[];
  next_page_token: string | null;
}

/** A grant, or a wait that ended without one. */
export interface HistoryEntry extends Partial<Mode> {
  token: string | null;
  owner: string;
  principal?: string | null;
  waited_ms: number | null;
  acquired_unix_ms: number | null;
  reserved_ms?: number;
  /** Absent if the release carried no result. */
  exit_status?: number;
  held_ms: number | null;
  ended_unix_ms: number | null;
  reason: string | null;
  note: string | null;
}

export interface History {
  entries: HistoryEntry[];
  since_unix_ms: number;
  now_unix_ms: number;
  truncated: boolean;
  tracked: boolean;
  failed_tries: number;
  last_failed_try_unix_ms: number | null;
}

export interface TrackedPattern {
  namespace: string;
  pattern: string;
  expect_every_ms: number | null;
  held_max_ms: number | null;
  wait_max_ms: number | null;
  lock_count: number;
  full: boolean;
}

export interface TrackedLock extends LockKey {
  holders: number;
  waiters: number;
  owner: string;
  held_ms: number;
  last_granted_unix_ms: number | null;
  last_released_unix_ms: number | null;
  grants: number;
  expired: number;
  failed_tries: number;
  overdue: boolean;
  success_overdue: boolean;
  last_run_failed: boolean;
  /** False too if the last run reported no result. */
  last_run_succeeded: boolean;
  held_too_long: boolean;
  waiting_too_long: boolean;
  /** Newest first. */
  runs: HistoryEntry[];
}

export interface Tracked {
  patterns: TrackedPattern[];
  locks: TrackedLock[];
  now_unix_ms: number;
}

export interface TopEntry {
  namespace: string;
  /** A lock or a principal. Empty for a namespace. */
  name: string;
  calls: number;
  contended: number;
  rate_limited: number;
  waiters: number;
}

export interface Top {
  busiest_locks: TopEntry[];
  contended_locks: TopEntry[];
  namespaces: TopEntry[];
  principals: TopEntry[];
  missing_nodes: number[];
}

export interface TrendPoint {
  unix_ms: number;
  calls_per_second: number;
  latency_p50_ms: number | null;
  latency_p99_ms: number | null;
  waiters: number;
  elections: number;
}

export interface Trends {
  /** Oldest first. */
  points: TrendPoint[];
  missing_nodes: number[];
}

export interface Session {
  session: string;
  owner: string;
  metadata: string;
  left_ms: number;
  open_ms: number;
  grants: (Mode & { name: string; token: string })[];
  grant_count: number;
  wait_count: number;
}

export interface Node {
  id: number;
  address: string;
  peer_address?: string | null;
  role: string;
  applied: number;
  up: boolean;
  level_max: number | null;
  agreed_at: number | null;
  differs_at: number | null;
  version: string | null;
  catching_up: number | null;
  round_trips?: { node: number; micros: number }[];
  clock_skew_ms?: number | null;
  leader_priority?: number;
  problem?: string | null;
  encryption: string | null;
}

export interface Cluster {
  leader: number | null;
  term: number;
  level: number;
  cluster_id: string;
  /** The version of the responding node. */
  version: string;
  unavailable_reason: string | null;
  failures_tolerated: number | null;
  advice?: string | null;
  nodes: Node[];
  redis_rejections?: RedisRejections;
  console: ConsoleStatus;
}

export interface ConsoleStatus {
  /** The node that serves the page. */
  node_id: number;
  /** The name of the token that was sent. */
  principal: string | null;
  requires_tokens: boolean;
  has_password: boolean;
  has_admin_token: boolean;
}

export interface RedisRejections {
  entries: RedisRejection[];
  unreachable_nodes: number[];
}

export interface RedisRejection {
  namespace: string;
  client_name: string | null;
  library: string | null;
  address: string;
  kind: string;
  command: string;
  message: string;
  count: number;
  age_ms: number;
  nodes: number[];
}

export interface WatchEvent {
  type: string;
  revision?: string | null;
  name?: string | null;
  owner?: string | null;
  lease?: string | null;
  token?: string | null;
  reason?: string | null;
  note?: string | null;
}

/** An error response. Any other error from a call means that no response arrived. */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    readonly reason: string,
    message: string,
  ) {
    super(message);
  }
}

/** A token or password, stored only for this tab. */
export class Credential extends Store<string> {
  constructor(private readonly key: string) {
    super(sessionStorage.getItem(key) ?? "");
  }

  save(text: string): void {
    sessionStorage.setItem(this.key, text);
    this.value = text;
  }
}

/** Sent with every read once the user has signed in. */
export const readCredential = new Credential("leasehold.read");
/** The reason why the user must sign in, or an empty string. */
export const signInReason = new Store("");
/** Whether the node rejects calls from this page's origin. */
export const isOriginRejected = new Store(false);

/** Replaces the node's messages, which tell API clients what header to send. */
const CREDENTIAL_MESSAGES = new Map([
  ["TOKEN_NEEDED", "Ask an operator for an access token. Operators create one with “leasehold access grant”."],
  ["TOKEN_UNKNOWN", "The token or password is unknown or was revoked."],
]);

/** Must exceed the 5 s for which a node without a leader waits for an election. */
const REQUEST_TIMEOUT_MS = 15_000;

export async function send(path: string, body: object, credential: string, signal?: AbortSignal): Promise<Response> {
  const headers: Record<string, string> = { "content-type": "application/json" };
  // Header values are byte strings, so encode the credential as UTF-8.
  const bytes = String.fromCharCode(...new TextEncoder().encode(credential));
  if (bytes) headers["authorization"] = `Bearer ${bytes}`;
  const response = await fetch(`v1/${path}`, { method: "POST", headers, body: JSON.stringify(body), signal: signal ?? null });
  if (response.ok) {
    if (isOriginRejected.value) isOriginRejected.value = false;
    return response;
  }
  const text = await response.text();
  let error = { reason: "", message: text.trim() || `the node returned HTTP status ${response.status}` };
  try {
    error = { ...error, ...JSON.parse(text) };
  } catch {
    // The body is not JSON, for example because it comes from a proxy. Use its text as the message.
  }
  if (error.reason === "FOREIGN_PAGE") isOriginRejected.value = true;
  throw new ApiError(response.status, error.reason, CREDENTIAL_MESSAGES.get(error.reason) ?? error.message);
}

export async function call<T>(
  path: string,
  body: object,
  credential = readCredential.value,
  signal?: AbortSignal,
  timeoutMs = REQUEST_TIMEOUT_MS,
): Promise<T> {
  const controller = new AbortController();
  const timer = setTimeout(() => controller.abort(new Error("request timed out")), timeoutMs);
  const abort = () => controller.abort();
  signal?.addEventListener("abort", abort);
  try {
    return await (await send(path, body, credential, controller.signal)).json();
  } finally {
    clearTimeout(timer);
    signal?.removeEventListener("abort", abort);
  }
}
