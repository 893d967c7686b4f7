import { ClusterError, DeadlockError, LockLostError } from "./errors.js";
import type { State } from "./hold.js";
import { IS_NODE, IS_PAGE } from "./runtime.js";

/** The likely cause of an expiry when no request has failed. */
const PAUSE_HINT = "this process may have been paused, its event loop blocked, or its machine suspended";

/** Returns the error for a hold whose locks were not acquired or are no longer held. `failure` describes a node failure, if any. */
export function errorForState(state: State, names: readonly string[], failure: string): Error {
  const locks = names.join(", ");
  switch (state.kind) {
    case "lost":
      return new LockLostError(locks, state.reason, state.note || (state.reason === "expired" ? failure || PAUSE_HINT : ""));
    case "refused":
      return new DeadlockError(locks, state.cycle);
    case "failed": {
      const hint = state.message.startsWith("value: not a known field") ? "; upgrade the nodes to use `value`" : "";
      const detail =
        state.reason === "unreachable" ? describeUnreachable(failure, state.message !== "") : `${state.message} (${state.reason})${hint}`;
      return new ClusterError(`cannot acquire ${locks}: ${detail}`, state.reason);
    }
    default:
      return new LockLostError(locks, "released", "");
  }
}

export function describeUnreachable(failure: string, hasNodeResponded: boolean): string {
  // Browsers hide the cause of a network error from the page.
  const hint =
    IS_PAGE && !IS_NODE
      ? "Is this page's origin listed in `http-origins` on the nodes?"
      : "Is the node running? Set LEASEHOLD_HTTP to use another, or start one with `leasehold dev`";
  return `no node is available (${failure || "request timed out"})${hasNodeResponded ? "" : `. ${hint}`}`;
}
