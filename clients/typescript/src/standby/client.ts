import { IS_NODE } from "../common/runtime.js";
import type { LearnedSettings, Transport, TransportSettings } from "../connection/transport.js";
import { SharedClock } from "./shared-clock.js";
import { StandbyThread } from "./thread.js";

let lastNumber = 0;
/** Removes the settings of garbage-collected clients from the thread. `close` cannot do that, because a closed client remains usable. */
let collectedClients: FinalizationRegistry<() => void> | undefined;

/** Keeps the standby thread supplied with the connection settings of one client. */
export class StandbyClient {
  readonly number = ++lastNumber;
  readonly clock: SharedClock;
  readonly #settings: TransportSettings;
  readonly #transport: Transport;
  #thread: StandbyThread | undefined;
  #postedSettings: LearnedSettings | undefined;

  constructor(settings: TransportSettings, transport: Transport) {
    this.clock = new SharedClock(transport.clock, 0);
    this.#settings = settings;
    this.#transport = transport;
  }

  /** Returns the running thread, which has this client's current settings, or undefined if the runtime has no threads. */
  prepareThread(): StandbyThread | undefined {
    const thread = StandbyThread.get();
    if (thread === undefined) return undefined;
    const { learned } = this.#transport;
    if (thread === this.#thread && learned === this.#postedSettings) return thread;
    if (thread !== this.#thread) removeWhenCollected(this, thread);
    this.#thread = thread;
    this.#postedSettings = learned;
    const description = { settings: this.#settings, learned, defaultCas: defaultCasFor(this.#settings) };
    thread.post({ kind: "client", client: this.number, description });
    return thread;
  }
}

function removeWhenCollected(client: StandbyClient, thread: StandbyThread): void {
  const { number } = client;
  collectedClients ??= new FinalizationRegistry((remove) => remove());
  collectedClients.unregister(client);
  collectedClients.register(client, () => thread.post({ kind: "client-gone", client: number }), client);
}

function defaultCasFor({ nodes, ca }: TransportSettings): string[] | undefined {
  const usesDefaultCas = IS_NODE && ca === undefined && nodes.some((node) => node.startsWith("https:"));
  return usesDefaultCas ? process.getBuiltinModule("node:tls").getCACertificates("default") : undefined;
}
