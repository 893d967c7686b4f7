import { ClusterError, DeadlockError, LockLostError } from "./errors.js";
import type { State } from "./hold.js";
import { IS_NODE, IS_PAGE } from "./runtime.js";

/** The likely cause of an expiry when no request has failed. */
const PAUSED = "this process may have been paused, its event loop blocked, or its machine suspended";

/** Returns the error for locks that are not held, or no longer. `problem` is what was last wrong with a node. */
export function errorOf(state: State, names: readonly string[], problem: string): Error {
  const locks = names.join(", ");
  switch (state.is) {
    case "lost":
      return new LockLostError(locks, state.reason, state.note || (state.reason === "expired" ? problem || PAUSED : ""));
    case "refused":
      return new DeadlockError(locks, state.cycle);
    case "failed": {
      // A browser does not tell a page why.
      const wayOut =
        IS_PAGE && !IS_NODE
          ? "Is this page's origin listed in `http-origins` on the nodes?"
          : "Is the node running? Set LEASEHOLD_HTTP to use another, or start one with `leasehold dev`";
      const why =
        state.reason === "unreachable"
          ? `no node is available (${problem || "request timed out"})${state.message ? "" : `. ${wayOut}`}`
          : `${state.message} (${state.reason})`;
      return new ClusterError(`cannot acquire ${locks}: ${why}`, state.reason);
    }
    default:
      return new LockLostError(locks, "released", "");
  }
}
