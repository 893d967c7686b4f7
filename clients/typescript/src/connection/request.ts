import type { RequestKind, Response } from "../selection/verdict.js";
import type { Failure } from "./failure.js";
import type { Call, PlainRequest } from "./network.js";

export interface RequestSpec {
  readonly call: Call;
  /** JSON. */
  readonly body: string;
  readonly kind: RequestKind;
  /** How long the node may delay its response (long poll). Infinite for a loss poll. */
  readonly waitMs: number;
  /** Whether no response is needed soon, so that the request starts no liveness checks. */
  readonly isQuiet?: boolean;
  readonly sentAt: number;
}

/** Receives the outcome of a request at most once, never from within the call that sends it, and never after {@link Request.cancel}. */
export interface Sender<S extends RequestSpec> {
  responded(request: Request<S>, response: Response): void;
  /** `failure` is undefined after an interruption: the request must be sent again, but the node may be healthy. */
  failed(request: Request<S>, failure: Failure | undefined): void;
}

/** The address that a request was sent to. */
export interface Destination {
  /** Sends a request over plain HTTP. */
  post(request: Request): void;
  /** Records that a request has timed out. Its response is still delivered. */
  reportOverdue(request: Request, now: number): void;
}

/** A request, with the address and connection that it was sent on. */
export class Request<S extends RequestSpec = RequestSpec> {
  readonly spec: S;
  readonly #sender: Sender<S>;
  pool: PlainRequest["pool"] = "holds";
  isOpen = true;
  address: Destination | undefined;
  /** Undefined for a plain HTTP request. */
  connection: { remove(request: Request): void } | undefined;
  /** The number that matches this request to its response on the WebSocket. */
  n = 0;
  /** Cancels a plain HTTP request. */
  abort: (() => void) | undefined;

  constructor(sender: Sender<S>, spec: S) {
    this.#sender = sender;
    this.spec = spec;
  }

  get isRead(): boolean {
    return this.spec.call !== "hold" && this.spec.call !== "release" && !this.isLossPoll;
  }

  /** The outcome of a loss poll is no evidence about its address: a proxy may end the poll, and an older node rejects it. */
  get isLossPoll(): boolean {
    return this.spec.call === "await-loss";
  }

  /** Returns whether both requests were sent on the same WebSocket, or as plain requests to the same address. */
  sharesConnectionWith(other: Request): boolean {
    return this.address === other.address && this.connection === other.connection;
  }

  respond(response: Response): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.#sender.responded(this, response);
  }

  fail(failure: Failure | undefined): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.#sender.failed(this, failure);
  }

  interrupt(): void {
    this.fail(undefined);
  }

  cancel(): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.connection?.remove(this);
    this.abort?.();
  }
}
