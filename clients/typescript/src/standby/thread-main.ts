// The entry point of the standby thread. The build bundles it into the string in thread-code.ts. link.ts describes the protocol.

import { Clock } from "../common/clock.js";
import { MultiMap } from "../common/multi-map.js";
import { monotonic } from "../common/runtime.js";
import { Transport } from "../connection/transport.js";
import { createStartSlots } from "../hold/renewer.js";
import { Mailbox, type Order } from "./mailbox.js";
import type { ClientDescription, Message } from "./messages.js";
import { offsetFromParent, SharedClock } from "./shared-clock.js";
import { StandIn, type StandInContext } from "./stand-in.js";

/** The thread polls, because waking it at every grant would cost more than the rest of an acquire. */
const POLL_INTERVAL_MS = 100;
/** The thread neither waits for locks nor releases them. */
const NO_WAIT_REPORTS = { report: () => true, reportUnconfirmedRelease() {} };

interface Client {
  readonly description: ClientDescription;
  /** Created at the first takeover, which most clients never have. */
  context?: StandInContext;
}

interface Watched {
  readonly mailbox: Mailbox;
  /** The last order that was taken over. Each is carried out once, so that no later report replaces that of a loss. */
  orderVersion?: number;
  standIn?: StandIn;
}

const { parentPort, workerData } = process.getBuiltinModule("node:worker_threads");
const offsetMs = offsetFromParent(workerData);
const clients = new Map<number, Client>();
const watched: Watched[] = [];

parentPort?.on("message", (message: Message) => {
  if (message.kind === "mailbox") watched.push({ mailbox: new Mailbox(message.memory) });
  else if (message.kind === "client") clients.set(message.client, { description: message.description });
  else clients.delete(message.client);
});
setInterval(poll, POLL_INTERVAL_MS);

function poll(): void {
  const now = monotonic() + offsetMs;
  for (const entry of watched) {
    entry.standIn?.checkOrder();
    if (entry.mailbox.isTakeoverDue(now) && entry.mailbox.order.version !== entry.orderVersion) takeOver(entry);
  }
}

function takeOver(entry: Watched): void {
  const { version, text } = entry.mailbox.order.read();
  // The order has just been withdrawn.
  if (text === "") return;
  const order: Order = JSON.parse(text);
  const client = clients.get(order.client);
  // The message with the client's settings arrives before the next poll.
  if (client === undefined) return;
  client.context ??= createContext(client.description);
  entry.orderVersion = version;
  entry.standIn = new StandIn(entry.mailbox, order, version, client.context);
}

function createContext({ settings, learned, defaultCas }: ClientDescription): StandInContext {
  if (defaultCas !== undefined) trustByDefault(defaultCas);
  const clock = new Clock();
  const transport = Transport.create(settings, clock, undefined, learned);
  return {
    clock,
    transport,
    sharedClock: new SharedClock(clock, offsetMs),
    waitReporter: NO_WAIT_REPORTS,
    held: new MultiMap(),
    startSlots: createStartSlots(transport),
  };
}

function trustByDefault(certificates: readonly string[]): void {
  const tls = process.getBuiltinModule("node:tls");
  // The list omits OpenSSL's own store, so setting an unchanged list could remove certificates.
  if (tls.getCACertificates("default").join() !== certificates.join()) tls.setDefaultCACertificates(certificates);
}
