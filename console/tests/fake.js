// A fake node for previewing and testing the console. It serves the page, and the API in docs/reference/http.md on in-memory locks.
//
//   node tests/fake.js PORT [SCENARIO | HOST:PORT]
//
// SCENARIO is a key of SCENARIOS below; without one there are no locks. "night" is both the console password and an access token for
// all namespaces. The token "billing" is limited to namespaces with that prefix. With HOST:PORT, API calls are proxied to the HTTP port
// of a real node.

import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer, request as send } from "node:http";

const PASSWORD = "night";
/** The namespace prefix that each token may access. */
const TOKENS = { [PASSWORD]: "", billing: "billing" };
const CONSOLE_DIRECTORY = new URL("../../crates/frontend/src/http/console/", import.meta.url);
const TYPES = {
  html: "text/html; charset=utf-8",
  css: "text/css; charset=utf-8",
  js: "text/javascript; charset=utf-8",
  svg: "image/svg+xml",
};
const CONTENT_SECURITY_POLICY = [
  "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'",
  "frame-ancestors 'none'; require-trusted-types-for 'script'",
].join("; ");

class ApiError extends Error {
  constructor(status, reason, message) {
    super(message);
    Object.assign(this, { status, reason });
  }
}

let tokens = 1_871_234_567_890_123_456n;
let revision = 100;
const holds = new Map();
const locks = new Map();
const subscribers = new Set();
const state = { problem: null, required: false, nodes: 3, unreachable: [], sick: [], rejections: [] };

const lockOf = (namespace, name) => {
  const key = `${namespace}\0${name}`;
  if (!locks.has(key)) locks.set(key, { namespace, name, holders: [], waiters: [], lost: null, delayedUntil: 0 });
  return locks.get(key);
};

function emit(type, lock, hold, extra = {}) {
  const token = hold.tokens.get(lock) ?? null;
  const event = {
    type,
    revision: `${++revision}.0`,
    at_ms: Date.now(),
    namespace: lock.namespace,
    name: lock.name,
    token,
    lease: hold.session,
    owner: hold.owner,
    reason: null,
    note: null,
    ...extra,
  };
  for (const subscriber of subscribers) subscriber(event);
}

/** Grants a hold its locks if all of them are free and the hold is first in each queue. */
function tryGrant(hold) {
  const isFirst = (lock) => lock.waiters.length === 0 || lock.waiters[0] === hold;
  const isFree = (lock) =>
    lock.delayedUntil < Date.now() && lock.holders.every((other) => hold.mode === "shared" && other.mode === "shared");
  if (!hold.locks.every((lock) => isFree(lock) && isFirst(lock))) return false;
  hold.since = Date.now();
  hold.state = "held";
  for (const lock of hold.locks) {
    lock.waiters = lock.waiters.filter((other) => other !== hold);
    lock.holders.push(hold);
    hold.tokens.set(lock, `${++tokens}`);
    emit("granted", lock, hold);
  }
  return true;
}

function end(hold, reason, note = "") {
  if (hold.state === "ended") return;
  const wasHeld = hold.state === "held";
  Object.assign(hold, { state: "ended", ended: Date.now(), reason, note });
  for (const lock of hold.locks) {
    lock.holders = lock.holders.filter((other) => other !== hold);
    lock.waiters = lock.waiters.filter((other) => other !== hold);
    if (!wasHeld) {
      emit("wait_ended", lock, hold, { reason });
      continue;
    }
    lock.lost = { token: hold.tokens.get(lock), reason, note, at: Date.now() };
    if (reason !== "released" && hold.delay) lock.delayedUntil = Date.now() + hold.delay;
    emit({ released: "released", expired: "expired", forced: "force_released" }[reason] ?? "lost", lock, hold, {
      reason,
      note: note || null,
    });
  }
  for (const lock of hold.locks) while (lock.waiters[0] && tryGrant(lock.waiters[0]));
}

setInterval(() => {
  for (const hold of holds.values()) {
    if (hold.renewalIntervalMs) hold.until = Math.max(hold.until, Date.now() + hold.ttl - (Date.now() % hold.renewalIntervalMs));
    if (hold.until < Date.now()) end(hold, "expired");
  }
}, 250);

/** Implements /v1/hold. Scenarios use `ago` to backdate the hold by that many milliseconds. */
function hold(request, ago = 0) {
  const { id, namespace = "default", ttl_ms = 30_000, wait_ms, owner = "127.0.0.1", metadata = "", actor = "", client = "" } = request;
  let record = holds.get(id);
  if (!record) {
    const names = (request.locks ?? [request.lock]).map((lock) => (typeof lock === "string" ? { name: lock } : lock));
    record = {
      id,
      session: randomUUID().replaceAll("-", ""),
      namespace,
      owner,
      metadata,
      actor: client && actor && `${client}/${actor}`,
      ttl: ttl_ms,
      since: Date.now(),
      opened: Date.now() - ago,
      delay: request.lock_delay_ms ?? 0,
      mode: names[0].mode ?? "exclusive",
      value: "",
      tokens: new Map(),
    };
    record.locks = names.map(({ name }) => lockOf(namespace, name));
    if (!tryGrant(record)) {
      if (wait_ms === undefined) return { state: "refused", reason: "held" };
      record.state = "waiting";
      for (const lock of record.locks) {
        lock.waiters.push(record);
        emit("queued", lock, record);
      }
    }
    record.since -= ago;
    holds.set(id, record);
  }
  record.until = Date.now() + ttl_ms;
  if (record.state === "ended") return { state: "lost", reason: record.reason, note: record.note };
  if (record.state === "waiting") return { state: "waiting", ttl_ms, ahead: record.locks[0].waiters.indexOf(record) };
  return {
    state: "held",
    ttl_ms,
    locks: record.locks.map((lock) => ({ name: lock.name, mode: record.mode, token: record.tokens.get(lock) })),
  };
}

function lockJson(lock) {
  const now = Date.now();
  const common = (hold) => ({
    owner: hold.owner,
    mode: hold.mode,
    lease: hold.session,
    actor: hold.actor || null,
    metadata: hold.metadata,
    left_ms: Math.max(0, hold.until - now),
    ...hold.fields,
  });
  const lease = (hold) => ({ ttl_ms: hold.ttl, renewed: !!hold.renewalIntervalMs, lock_delay_ms: hold.delay });
  return {
    namespace: lock.namespace,
    name: lock.name,
    holders: lock.holders
      .slice(0, 1_000)
      .map((hold) => ({ ...common(hold), ...lease(hold), token: hold.tokens.get(lock), held_ms: now - hold.since, value: hold.value })),
    holder_count: lock.holders.length,
    waiters: lock.waiters
      .slice(0, 1_000)
      .map((hold, at) => ({ ...common(hold), position: at + 1, waited_ms: now - hold.since, converts: null })),
    waiter_count: lock.waiters.length,
    semaphore: lock.semaphore,
    delay_left_ms: Math.max(0, lock.delayedUntil - now),
    last_lost: lock.lost && { token: lock.lost.token, reason: lock.lost.reason, note: lock.lost.note, ago_ms: now - lock.lost.at },
    revision,
  };
}

function paginate(items, { page_size = 100, page_token = "" }) {
  const from = Number(page_token || 0);
  return [items.slice(from, from + page_size), from + page_size < items.length ? `${from + page_size}` : null];
}

const HANDLERS = {
  hold: (request) => hold(request),
  release({ id }) {
    if (holds.has(id)) end(holds.get(id), "released");
    return { released: true };
  },
  locks({ namespace = "default", all_namespaces, prefix = "", longest_wait_first, ...paging }, readable) {
    const isListed = (lock) => (all_namespaces ? lock.namespace.startsWith(readable) : lock.namespace === namespace);
    let found = [...locks.values()].filter(
      (lock) => isListed(lock) && lock.name.startsWith(prefix) && (lock.holders.length || lock.waiters.length),
    );
    const oldest = (lock) => Math.min(...lock.waiters.map((hold) => hold.since));
    if (longest_wait_first) found = found.filter((lock) => lock.waiters.length).sort((a, b) => oldest(a) - oldest(b));
    else found.sort((a, b) => (a.name < b.name ? -1 : 1));
    const [shown, next_page_token] = paginate(found, paging);
    return { locks: shown.map(lockJson), next_page_token };
  },
  lock: ({ namespace = "default", name }) => lockJson(lockOf(namespace, name)),
  history({ namespace = "default", name, limit = 100 }) {
    const [lock, now] = [lockOf(namespace, name), Date.now()];
    const entry = ({ tokens, owner, mode, opened, since, ended = null, reason = null, note = null, exit_status, fields }) => {
      const times = { waited_ms: since - opened, acquired_unix_ms: since, held_ms: (ended ?? now) - since, ended_unix_ms: ended };
      return { token: tokens.get(lock), owner, mode, ...times, reason, note, exit_status, ...fields };
    };
    const entries = [...holds.values()].filter((hold) => hold.tokens.has(lock)).map(entry);
    return {
      entries: entries.reverse().slice(0, limit),
      since_unix_ms: now - 60 * MINUTE_MS,
      now_unix_ms: now,
      truncated: entries.length > limit,
    };
  },
  tracked({ namespace }, readable) {
    const isListed = (lock) => (namespace ? lock.namespace === namespace : lock.namespace.startsWith(readable));
    const now = Date.now();
    const listed = [...locks.values()].filter((lock) => lock.thresholds && isListed(lock));
    const json = ({ namespace, name, holders, waiters, thresholds }) => {
      const runs = HANDLERS.history({ namespace, name }).entries;
      const held_ms = holders.length ? now - holders[0].since : 0;
      const last_granted_unix_ms = runs[0]?.acquired_unix_ms ?? null;
      const counts = { holders: holders.length, waiters: waiters.length, grants: runs.length, expired: 0, failed_tries: 0 };
      const problems = {
        overdue: now - last_granted_unix_ms > thresholds.expect_every_ms,
        held_too_long: held_ms > thresholds.held_max_ms,
        waiting_too_long: false,
        success_overdue: name === "payments",
        last_run_failed: name === "payments" || runs[0]?.reason === "lease_closed",
        last_run_succeeded: runs[0]?.exit_status === 0,
      };
      return { namespace, name, owner: holders[0]?.owner ?? "", held_ms, last_granted_unix_ms, runs, ...counts, ...problems };
    };
    const patterns = listed.map(({ namespace, name, thresholds }) => ({ namespace, pattern: name, lock_count: 1, ...thresholds }));
    return { patterns, locks: listed.map(json), now_unix_ms: now };
  },
  top({ namespace, limit }, readable) {
    const { locks } = HANDLERS.locks({ namespace, all_namespaces: !namespace, longest_wait_first: true, page_size: limit }, readable);
    const entry = (namespace, name, waiters) => ({ namespace, name, calls: 6 * waiters, contended: waiters, rate_limited: 0, waiters });
    const entries = locks.map((lock) => entry(lock.namespace, lock.name, lock.waiter_count));
    return {
      busiest_locks: entries,
      contended_locks: entries,
      namespaces: [...new Set(locks.map((lock) => lock.namespace))].map((name) => entry(name, "", 10)),
      principals: [entry("", "(anonymous)", 10)],
      missing_nodes: state.unreachable,
    };
  },
  trends() {
    const point = (_, at) => ({
      unix_ms: (Math.floor(performance.timeOrigin / MINUTE_MS) - 60 + at) * MINUTE_MS,
      calls_per_second: at,
      latency_p50_ms: at ? 2 : null,
      latency_p99_ms: at ? 5 + (at % 4) : null,
      waiters: at % 9,
      elections: Number(at % 25 === 0),
    });
    return { points: Array.from({ length: 61 }, point), missing_nodes: state.unreachable };
  },
  sessions({ namespace = "default", ...paging }) {
    const open = [...holds.values()].filter((hold) => hold.namespace === namespace && hold.state !== "ended");
    const [shown, next_page_token] = paginate(open, paging);
    const json = (hold) => {
      const grants =
        hold.state === "held" ? hold.locks.map((lock) => ({ name: lock.name, mode: hold.mode, token: hold.tokens.get(lock) })) : [];
      const { session, owner, metadata, ttl } = hold;
      return {
        session,
        namespace,
        owner,
        metadata,
        ttl_ms: ttl,
        left_ms: hold.until - Date.now(),
        open_ms: Date.now() - hold.opened,
        grants,
        grant_count: grants.length,
        wait_count: hold.state === "waiting" ? hold.locks.length : 0,
      };
    };
    return { sessions: shown.map(json), next_page_token };
  },
  cluster() {
    const ids = Array.from({ length: state.nodes }, (_, at) => at + 1);
    const leader = state.problem ? null : Math.min(2, state.nodes);
    const node = (id) => {
      const up = !state.unreachable.includes(id);
      return {
        id,
        address: `10.0.0.${id}:7400`,
        peer_address: `10.0.0.${id}:7401`,
        role: id === leader ? "leader" : "follower",
        applied: up ? revision - (id === 3 ? 4 : 0) : 41,
        up,
        level_max: up ? 3 : null,
        agreed_at: 90,
        differs_at: null,
        version: up ? "0.9.1" : null,
        member_id: id,
        catching_up: null,
        problem: state.sick.includes(id) ? `the disk of node ${id} does not complete writes (check its volume)` : null,
        encryption: up ? "required" : null,
        secrets: null,
      };
    };
    const left = Math.max(0, Math.floor((state.nodes - 1) / 2) - state.unreachable.length - state.sick.length);
    return {
      leader,
      term: 7,
      level: 3,
      cluster_id: "6f1c2a90d4b34e0c",
      version: "0.9.1",
      unavailable_reason: state.problem,
      failures_tolerated: state.problem ? null : left,
      secret_round: null,
      redis_rejections: { entries: state.rejections, unreachable_nodes: state.unreachable },
      nodes: ids.map(node),
      console: { node_id: 2, principal: null, requires_tokens: state.required, has_password: true, has_admin_token: true },
    };
  },
  "force-release"({ namespace = "default", name, token, reason }) {
    const held = lockOf(namespace, name).holders.find((hold) => hold.tokens.get(lockOf(namespace, name)) === token);
    if (held) end(held, "forced", reason);
    return { released: !!held, reason: held ? null : "released" };
  },
  cancel({ namespace = "default", name, owner }, readable) {
    const found = lockOf(namespace, name).waiters.filter((hold) => hold.owner === owner);
    // Only "night" is an admin.
    const allowed = found.filter((hold) => !readable || !hold.isForeign);
    for (const hold of allowed) end(hold, "cancelled");
    return { cancelled: allowed.length, denied: found.length - allowed.length };
  },
  "session/close"({ session }) {
    const open = [...holds.values()].find((hold) => hold.session === session && hold.state !== "ended");
    const grants_ended = open?.state === "held" ? open.locks.length : 0;
    if (open) end(open, "lease_closed");
    return { closed: !!open, grants_ended };
  },
};

function streamEvents({ namespace = "default", name, prefix = "" }, response) {
  response.writeHead(200, { "content-type": "text/event-stream" });
  const send = (event) => {
    if (event.namespace === namespace && (name ? event.name === name : event.name.startsWith(prefix)))
      response.write(`id: ${event.revision}\ndata: ${JSON.stringify(event)}\n\n`);
  };
  response.write(`data: {"type":"started","revision":"${revision}"}\n\n`);
  subscribers.add(send);
  response.on("close", () => subscribers.delete(send));
}

/** Returns the prefix of the namespaces that the client may read. */
function authorize(call, bearer, { namespace = "", all_namespaces }) {
  const isClusterWide = all_namespaces || (!namespace && ["cluster", "top", "tracked", "trends"].includes(call));
  const needsCredential = ["force-release", "session/close", "cancel"].includes(call);
  const prefix = TOKENS[bearer?.replace("Bearer ", "")];
  if (bearer && prefix === undefined) throw new ApiError(401, "TOKEN_UNKNOWN", "the cluster does not know this token");
  if (needsCredential && !bearer)
    throw new ApiError(401, "TOKEN_NEEDED", "this needs the token of an admin, or the password of the console");
  if (state.required && !bearer)
    throw new ApiError(401, "TOKEN_NEEDED", "this cluster takes calls with a token only: ask its operator for one");
  if (bearer && !isClusterWide && !namespace.startsWith(prefix))
    throw new ApiError(403, "ACCESS_DENIED", `billing does not have the role read in namespace ${namespace}: ask for another token`);
  if (state.problem && !["cluster", "top", "trends"].includes(call)) throw new ApiError(503, "NO_LEADER", state.problem);
  return prefix ?? "";
}

function forward(request, response) {
  const [host, port] = node.split(":");
  const { method, url: path, headers } = request;
  const sent = send({ host, port, method, path, headers }, (upstream) =>
    upstream.pipe(response.writeHead(upstream.statusCode, upstream.headers)),
  );
  sent.on("error", () => response.destroy());
  response.on("close", () => sent.destroy());
  request.pipe(sent);
}

async function serve(request, response) {
  const path = new URL(request.url, "http://localhost").pathname;
  if (!path.startsWith("/v1/")) {
    const file = path === "/" ? "index.html" : path.replace("/console/", "");
    const headers = {
      "content-type": TYPES[file.split(".").pop()],
      "content-security-policy": CONTENT_SECURITY_POLICY,
      "cache-control": "no-cache",
    };
    return response.writeHead(200, headers).end(readFileSync(new URL(file, CONSOLE_DIRECTORY)));
  }
  if (node) return forward(request, response);
  let text = "";
  for await (const part of request.setEncoding("utf8")) text += part;
  const [call, body] = [path.slice(4), JSON.parse(text)];
  const readable = authorize(call, request.headers.authorization, body);
  if (call === "events") return streamEvents(body, response);
  return response.writeHead(200, { "content-type": "application/json" }).end(JSON.stringify(HANDLERS[call](body, readable)));
}

const MINUTE_MS = 60_000;
let lastHoldId = 0;
/** Adds a scenario hold, which is renewed for as long as the process runs. */
function addHold(owner, names, ago, extra = {}) {
  const id = `${++lastHoldId}`;
  hold({ id, owner, locks: names.map((name) => (typeof name === "string" ? { name } : name)), ttl_ms: 30_000, wait_ms: 0, ...extra }, ago);
  Object.assign(holds.get(id), { renewalIntervalMs: 10_000, value: extra.value ?? "" });
}

function night() {
  addHold("alice@db-1:4121", ["invoices"], 34 * MINUTE_MS, { metadata: "nightly export" });
  addHold("bob@web-2:977", ["payments"], 12 * MINUTE_MS, { metadata: "pid 977", value: "10.0.3.7:8080" });
  addHold("bob@web-2:977", ["invoices"], 11 * MINUTE_MS);
  for (const [name, ago] of [
    ["carol@web-1:3120", 5.2],
    ["dave@web-3:88", 4.9],
    ["erin@batch-7:12", 3.1],
  ])
    addHold(name, ["payments"], ago * MINUTE_MS);
  addHold("scheduler-0", ["reports/daily"], 2 * MINUTE_MS);
  addHold("scheduler-1", ["reports/daily"], 1.4 * MINUTE_MS);
  addHold("reader-1", [{ name: "catalogue", mode: "shared" }], 3 * MINUTE_MS, { mode: "shared" });
  addHold("reader-2", [{ name: "catalogue", mode: "shared" }], 2 * MINUTE_MS);
  addHold("writer", ["catalogue"], 0.5 * MINUTE_MS);
  addHold("frank@backup", ["backup"], MINUTE_MS, { lock_delay_ms: 55_000 });
  end(holds.get(`${lastHoldId}`), "forced", "host-3 burnt down");
  addHold("grace@backup-2", ["backup"], 0.1 * MINUTE_MS);
  lockOf("default", "payments").thresholds = { held_max_ms: 10 * MINUTE_MS };
  lockOf("default", "cron/vacuum").thresholds = { expect_every_ms: 60 * MINUTE_MS };
  for (let at = 0; at < 140; at++) addHold(`worker-${at % 12}`, [`jobs/${String(at).padStart(4, "0")}`], at * 17_000);
}

/** A shrunk pool, a paused one, and a queue with priorities. The fake does not implement their rules: `fields` are only reported. */
function pools() {
  const add = (owner, name, minutes, fields, mode) => {
    addHold(owner, [{ name, mode }], minutes * MINUTE_MS, { namespace: "billing" });
    return Object.assign(holds.get(`${lastHoldId}`), { fields });
  };
  const permits = (permits, fields) => ({ mode: "permits", permits, limit: 9, ...fields });
  add("train-1", "gpus", 50, permits(2, { slots: [0, 1] }), "shared");
  add("train-2", "gpus", 40, permits(2, { slots: [2, 4] }), "shared");
  add("large", "gpus", 30, permits(4, { oversized: true }));
  add("small", "gpus", 20, permits(1));
  lockOf("billing", "gpus").semaphore = { limit: 4, excluded: [2], used_permits: 4, draining_slots: [2, 4] };
  add("import-1", "imports", 9, permits(1, { slot: 0, slots: [0] }));
  add("import-2", "imports", 8, permits(1, { oversized: true }));
  lockOf("billing", "imports").semaphore = { limit: 0, excluded: [], used_permits: 1, draining_slots: [0] };
  add("release", "deploy", 15);
  add("hotfix", "deploy", 1, { priority: 10 });
  add("ci", "deploy", 12);
  add("ci", "deploy", 11, { priority: -1 }).isForeign = true;
}

const SCENARIOS = {
  night,
  pools,
  hostile() {
    const names = [
      "<img src=x onerror=\"document.title='caught'\">",
      "a".repeat(512),
      "\u202Eevil\u202C gpj.exe",
      "ملفات/النسخ الاحتياطي",
      "tab\there\nand\u0000zero",
      "'; DROP TABLE locks; --",
      "🏳️‍🌈 ünïcödé ｆｕｌｌ",
      "z\u0301\u0302\u0303\u0304\u0305\u0306\u0307\u0308algo",
      "  blanks  ",
    ];
    names.forEach((name, at) => {
      const value = "v".repeat(900);
      addHold(names[(at + 1) % names.length].slice(0, 256), [name], (at + 2) * MINUTE_MS, { metadata: name, value });
      addHold(`${name.slice(0, 200)} waits`, [name], (at + 1) * MINUTE_MS);
    });
  },
  outcomes() {
    for (const [name, reason, exit_status] of [
      ["succeeded", "released", 0],
      ["silent", "released"],
      ["closed", "lease_closed"],
    ]) {
      addHold("host-a", [name], MINUTE_MS);
      end(Object.assign(holds.get(`${lastHoldId}`), { exit_status }), reason);
      lockOf("default", name).thresholds = {};
    }
  },
  pods() {
    addHold("application@billing-reconciliation-worker-europe-west-7d9f8c6b5d-x2k4p:4121", ["ledger/close"], MINUTE_MS);
  },
  many() {
    night();
    for (let at = 0; at < 10_000; at++) {
      addHold(`holder-${at}`, [`busy/${at}`], at * 10 + 1_000);
      addHold(`waiter-${at}`, [`busy/${at}`], at * 10);
    }
    for (let at = 0; at < 300_000; at++) addHold(`quiet-${at % 50}`, [`quiet/${at}`], at);
  },
  leaderless() {
    night();
    state.problem =
      "no majority: 1 of 3 nodes is reachable (unreachable: 1, 3). Run `leasehold cluster status` against every other node before you change anything";
    state.unreachable = [1, 3];
  },
  sick() {
    night();
    state.sick = [2];
  },
  degraded() {
    night();
    state.unreachable = [3];
  },
  locked() {
    night();
    addHold("clerk@bill-1:12", ["invoices"], 3 * MINUTE_MS, { namespace: "billing-eu" });
    addHold("clerk@bill-2:15", ["invoices"], MINUTE_MS, { namespace: "billing-eu" });
    state.required = true;
    state.rejections.push({
      namespace: "billing-eu",
      client_name: "<b>celery</b>",
      library: "redis-py",
      address: "10.0.1.7:51234",
      kind: "del_without_owner_check",
      command: "DEL",
      message: "change redis.del-without-owner-check on the server",
      count: 12,
      age_ms: MINUTE_MS,
      nodes: [1, 3],
    });
  },
};

const [port, scenario] = process.argv.slice(2);
const node = scenario?.includes(":") ? scenario : undefined;
if (scenario && !node) SCENARIOS[scenario]();
const server = createServer((request, response) => {
  serve(request, response).catch((error) => {
    const { status = 400, reason = "INVALID_FIELD", message } = error;
    response.writeHead(status, { "content-type": "application/json" }).end(JSON.stringify({ reason, message }));
  });
});
server.listen(Number(port), "127.0.0.1", () => console.log(`http://127.0.0.1:${server.address().port}/`));
