import type { Renewer } from "./renewer.js";

interface ActorState {
  client: string;
  readonly holds: Set<Renewer>;
}

/**
 * Tracks the client id that each actor uses. The cluster detects deadlocks by the pair of client id and actor. A hold whose release is
 * unconfirmed may still exist on the cluster, and waiting for it would look like a deadlock, so the actor then switches to a new client id.
 */
export class Actors {
  readonly #client: string;
  readonly #newClient: () => string;
  readonly #actors = new Map<string, ActorState>();

  constructor(client: string, newClient: () => string) {
    this.#client = client;
    this.#newClient = newClient;
  }

  /** Returns the client id for this actor's next request. */
  clientOf(actor: string): string {
    const state = this.#actors.get(actor);
    if (state && [...state.holds].some((hold) => hold.mayRemainOnCluster)) this.#rotateClient(state);
    return state?.client ?? this.#client;
  }

  /** Registers a new hold of this actor. */
  add(actor: string, hold: Renewer): void {
    const state = this.#actors.get(actor) ?? { client: this.#client, holds: new Set() };
    this.#actors.set(actor, state);
    state.holds.add(hold);
    hold.onFinished(() => {
      // Ignore holds that were started under an earlier client id.
      if (!state.holds.delete(hold)) return;
      if (hold.mayRemainOnCluster) this.#rotateClient(state);
      else if (state.holds.size === 0 && state.client === this.#client) this.#actors.delete(actor);
    });
  }

  #rotateClient(state: ActorState): void {
    state.client = this.#newClient();
    state.holds.clear();
  }
}
