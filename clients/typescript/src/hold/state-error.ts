import { ClusterError, DeadlockError, LockLostError } from "../common/errors.js";
import { describeFailure, describeUnreachable, type NodeFailure } from "../connection/failure.js";
import type { State } from "./hold.js";

/** The likely cause of an expiry when no request has failed. */
const PAUSE_HINT = "this process may have been paused, its event loop blocked, or its machine suspended";

/** Returns the error for a hold whose locks were not acquired or are no longer held. */
export function errorForState(state: State, names: readonly string[], failure: NodeFailure | undefined): Error {
  const locks = names.join(", ");
  switch (state.kind) {
    case "lost": {
      const cause = failure === undefined ? PAUSE_HINT : describeFailure(failure);
      return new LockLostError(locks, state.reason, state.note || (state.reason === "expired" ? cause : ""));
    }
    case "refused":
      return new DeadlockError(locks, state.cycle);
    case "failed": {
      const detail = state.reason === "unreachable" ? describeUnreachable(failure) : `${state.message} (${state.reason})`;
      return new ClusterError(`cannot acquire ${locks}: ${detail}`, state.reason);
    }
    default:
      return new LockLostError(locks, "released", "");
  }
}
