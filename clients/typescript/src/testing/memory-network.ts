import { ClusterError } from "../common/errors.js";
import type { Fields } from "../common/fields.js";
import { clearTimeout, setBackgroundTimeout } from "../common/runtime.js";
import { LONE_SURROGATE } from "../connection/address.js";
import type { Call, Network } from "../connection/network.js";
import { defer } from "../connection/web-network.js";
import type { Response } from "../selection/verdict.js";
import { type HoldRequest, validateName } from "./hold-request.js";
import type { LockTable } from "./lock-table.js";

/** The fields of all calls. */
type Body = HoldRequest & { readonly name?: string; readonly prefix?: string; readonly after?: string };

/** Creates a {@link Network} that serves the HTTP API from a {@link LockTable}. */
export function createMemoryNetwork(table: LockTable): Network {
  return {
    socketsBlockExit: false,
    optionalLongPollsMax: Number.POSITIVE_INFINITY,
    post(_target, { call, body }, _token, done) {
      // Escaped backslashes are removed, because they start no escape sequence.
      if (!LONE_SURROGATE.test(body.replaceAll("\\\\", ""))) return serve(table, call, JSON.parse(body), done);
      defer(() => done({ status: 400, body: { reason: "NOT_JSON", message: "the request has a lone surrogate" } }));
      return () => {};
    },
    open(_target, _token, listener) {
      const respond = (...responses: object[]) => listener.message(JSON.stringify({ leader: true, responses }));
      defer(() => respond());
      return {
        send(text) {
          const requests: { n: number; call: Call | "ping"; body: Body }[] = JSON.parse(text);
          for (const { n, call, body } of requests) {
            if (call === "ping") defer(() => respond({ n, status: 200, body: {} }));
            else serve(table, call, body, (response) => respond({ n, ...response }));
          }
        },
        keepProcessAlive() {},
        close() {},
      };
    },
    defer,
    byteLength: (text) => text.length,
  };
}

/** Responds once the call has a new result or `wait_ms` has passed, which a loss poll lacks. Returns a function that cancels the wait. */
function serve(table: LockTable, call: Call, request: Body, done: (response: Response) => void): () => void {
  let read: ReturnType<typeof apply>;
  try {
    read = apply(table, call, request);
  } catch (error) {
    if (!(error instanceof ClusterError)) throw error;
    defer(() => done({ status: 400, body: { reason: error.reason, message: error.message } }));
    return () => {};
  }
  const cancel = () => {
    clearTimeout(timer);
    table.listeners.delete(check);
  };
  const check = (isDue = false) => {
    const [body, isNew] = read();
    if (!isNew && !isDue) return;
    cancel();
    defer(() => done({ status: 200, body }));
  };
  const timer = request.wait_ms ? setBackgroundTimeout(() => check(true), request.wait_ms) : undefined;
  table.listeners.add(check);
  check(timer === undefined && call !== "await-loss");
  return cancel;
}

/** Applies a call. Returns a function that computes its current response, and whether that ends a long poll. */
function apply(table: LockTable, call: Call, request: Body): () => [body: Fields, isNew: boolean] {
  if (request.name !== undefined) validateName(request.name);
  if (request.prefix) validateName(request.prefix);
  const matches = (name: string) => (request.name === undefined ? name.startsWith(request.prefix ?? "") : name === request.name);
  switch (call) {
    case "hold": {
      const hold = table.hold(request);
      table.renew(request.id);
      return () => [hold.response, hold.response.state !== "waiting"];
    }
    case "await-loss": {
      const hold = table.hold(request);
      return () => [hold.response, hold.response.state === "lost"];
    }
    case "release":
      table.release(request.id);
      return () => [{ released: true }, true];
    case "lock":
      return () => [table.describe(request.name ?? ""), true];
    case "locks":
      return () => [{ locks: table.names.filter(matches).map((name) => table.describe(name)) }, true];
    case "watch":
      return () => {
        const events = table.events.slice(Number(request.after ?? table.events.length)).filter(({ name }) => matches(name));
        return [{ events, revision: String(table.events.length) }, events.length > 0];
      };
  }
}
