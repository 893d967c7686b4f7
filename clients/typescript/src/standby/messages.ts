import type { LearnedSettings, TransportSettings } from "../connection/transport.js";

/** What the standby thread needs to connect as a client does. */
export interface ClientDescription {
  readonly settings: TransportSettings;
  readonly learned: LearnedSettings;
  /** The default CA certificates of the application's thread, if the client relies on them. Node.js keeps them per thread. */
  readonly defaultCas: readonly string[] | undefined;
}

/** A message to the standby thread. None is sent per hold, and the thread sends none back. */
export type Message =
  | { readonly kind: "mailbox"; readonly memory: SharedArrayBuffer }
  | { readonly kind: "client"; readonly client: number; readonly description: ClientDescription }
  | { readonly kind: "client-gone"; readonly client: number };
