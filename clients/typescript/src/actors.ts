import type { Renewer } from "./renewer.js";

interface ActorState {
  client: string;
  readonly holds: Set<Renewer>;
}

/**
 * Says under which `client` each `actor` of a program asks: the cluster finds deadlocks by the two. If no node has confirmed
 * that a hold of the actor has ended, it may still be there, and a wait for it would look like a deadlock. So the actor goes on
 * as that of another client, whom the cluster does not know yet.
 */
export class Actors {
  readonly #client: string;
  readonly #newClient: () => string;
  readonly #actors = new Map<string, ActorState>();

  constructor(client: string, newClient: () => string) {
    this.#client = client;
    this.#newClient = newClient;
  }

  /** Returns the client for the next request of this actor. */
  clientOf(actor: string): string {
    const state = this.#actors.get(actor);
    if (state && [...state.holds].some((hold) => hold.mayRemainOnCluster)) this.#rotateClient(state);
    return state?.client ?? this.#client;
  }

  /** This actor has asked for locks. */
  add(actor: string, hold: Renewer): void {
    const state = this.#actors.get(actor) ?? { client: this.#client, holds: new Set() };
    this.#actors.set(actor, state);
    state.holds.add(hold);
    hold.onFinished(() => {
      // Otherwise it belongs to an earlier client.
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
