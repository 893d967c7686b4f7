import type { Address } from "./address.js";
import type { Connection } from "./connection.js";
import type { Call } from "./network.js";
import type { RawResponse } from "./reply.js";

/** Receives the outcome of a request: at most one, and none after {@link Request.cancel}. */
export interface Sender {
  responded(request: Request, response: RawResponse): void;
  /** `isInterruption`: the connection ended, but the node is not known to fail. */
  failed(request: Request, detail: string, isInterruption: boolean): void;
}

/** One request, and where it has been sent. */
export class Request {
  readonly #sender: Sender;
  readonly call: Call;
  readonly body: string;
  /** The number that the hold gave it. */
  readonly number: number;
  readonly isLongPoll: boolean;
  isOpen = true;
  /** How many addresses of its host were unreachable. */
  unreachableCount = 0;
  address: Address | undefined;
  /** Absent for a plain request. */
  connection: Connection | undefined;
  /** Its number on the connection. */
  n = 0;
  /** How many responses its connection, or its address for a plain request, had received when it was sent. */
  receivedBefore = 0;
  /** Cancels a plain request. */
  abort: (() => void) | undefined;

  constructor(sender: Sender, call: Call, body: string, number = 0, isLongPoll = false) {
    this.#sender = sender;
    this.call = call;
    this.body = body;
    this.number = number;
    this.isLongPoll = isLongPoll;
  }

  respond(response: RawResponse): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.#sender.responded(this, response);
  }

  fail(detail: string, isInterruption = false): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.#sender.failed(this, detail, isInterruption);
  }

  cancel(): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.connection?.remove(this);
    this.abort?.();
  }
}
