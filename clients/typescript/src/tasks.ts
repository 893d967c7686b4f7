import type { Keeper } from "./keeper.js";

interface Task {
  client: string;
  readonly holds: Set<Keeper>;
}

/**
 * Says under which `client` each `actor` of a program asks: the cluster finds deadlocks by the two. If no node has confirmed
 * that a hold of the actor has ended, it may still be there, and a wait for it would look like a deadlock. So the actor goes on
 * as that of another client, whom the cluster does not know yet.
 */
export class Tasks {
  readonly #client: string;
  readonly #newClient: () => string;
  readonly #tasks = new Map<string, Task>();

  constructor(client: string, newClient: () => string) {
    this.#client = client;
    this.#newClient = newClient;
  }

  /** Returns the client for the next request of this actor. */
  clientOf(actor: string): string {
    const task = this.#tasks.get(actor);
    if (task && [...task.holds].some((hold) => hold.mayRemain)) this.#rename(task);
    return task?.client ?? this.#client;
  }

  /** This actor has asked for locks. */
  add(actor: string, hold: Keeper): void {
    const task = this.#tasks.get(actor) ?? { client: this.#client, holds: new Set() };
    this.#tasks.set(actor, task);
    task.holds.add(hold);
    hold.whenOver(() => {
      // Otherwise it belongs to an earlier client.
      if (!task.holds.delete(hold)) return;
      if (hold.mayRemain) this.#rename(task);
      else if (task.holds.size === 0 && task.client === this.#client) this.#tasks.delete(actor);
    });
  }

  #rename(task: Task): void {
    task.client = this.#newClient();
    task.holds.clear();
  }
}
