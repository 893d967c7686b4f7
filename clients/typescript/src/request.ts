import type { Address } from "./address.js";
import type { Connection } from "./connection.js";
import type { Call, PlainRequest } from "./network.js";
import type { RawResponse } from "./reply.js";

/** Receives the outcome of a request at most once, and never after {@link Request.cancel}. */
export interface Sender {
  responded(request: Request, response: RawResponse): void;
  /** `isInterruption` is true if the connection closed without any sign that the node has failed. */
  failed(request: Request, detail: string, isInterruption: boolean): void;
}

/** A request, with the address and connection that it was sent on. */
export class Request implements PlainRequest {
  readonly #sender: Sender;
  readonly call: Call;
  readonly body: string;
  /** The sequence number assigned by the hold. */
  readonly number: number;
  readonly isLongPoll: boolean;
  pool: PlainRequest["pool"] = "holds";
  isOpen = true;
  /** The number of the host's addresses that were unreachable for this request. */
  unreachableCount = 0;
  address: Address | undefined;
  /** Undefined for a plain HTTP request. */
  connection: Connection | undefined;
  /** The number that matches this request to its response on the WebSocket. */
  n = 0;
  /** The receive count of the connection (or of the address, for plain HTTP) at the time this request was sent. */
  receivedCountAtSend = 0;
  /** Cancels a plain HTTP request. */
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
