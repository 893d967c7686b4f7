import { IS_NODE, IS_PAGE } from "../common/runtime.js";
import { describeResponse, type Response } from "../selection/verdict.js";

/** The severities of a failure, from least to most informative. */
export const [NO_CONNECTION, NO_RESPONSE, BAD_RESPONSE] = [0, 1, 2];

/** Why a request got no usable response. */
export interface Failure {
  readonly message: string;
  readonly severity: number;
  /** Set if the failure is a response. It is not named `status`, which distinguishes a `Response` from a `Failure`. */
  readonly httpStatus?: number;
}

export interface NodeFailure extends Failure {
  readonly url: string;
}

export const TIMED_OUT: Failure = { message: "request timed out", severity: NO_RESPONSE };

export function failureOfResponse(response: Response): Failure {
  return { message: describeResponse(response), severity: BAD_RESPONSE, httpStatus: response.status };
}

/** Describes a network error, with a hint for common mistakes. Prefers the cause, because `fetch` has one message for all failures. */
export function failureOfError(error: unknown): Failure {
  type Details = { code?: unknown; message?: string };
  const { code, message } = (error as { cause?: Details }).cause ?? (error as Details);
  const mistake = (message: string) => ({ message, severity: BAD_RESPONSE });
  if (code === "EPROTO") return mistake("TLS handshake failed; if this node does not use TLS, use an http:// address");
  if (/^HPE_/.test(String(code))) return mistake("this port does not serve HTTP; by default, nodes serve HTTP on 7402 and gRPC on 7400");
  if (/SELF_SIGNED|UNABLE_TO_(VERIFY|GET_ISSUER)/.test(String(code))) {
    return mistake(`${message}; set LEASEHOLD_TLS_CA to a file with the output of \`leasehold secret ca\``);
  }
  return { message: code === "ECONNREFUSED" ? "connection refused" : message || String(code ?? error), severity: NO_CONNECTION };
}

/** Returns the more informative of two failures, or the newer one. */
export function mergeFailures(older: NodeFailure | undefined, url: string, newer: Failure): NodeFailure {
  return older !== undefined && older.severity > newer.severity ? older : { url, ...newer };
}

export function describeFailure({ url, message, httpStatus }: NodeFailure): string {
  const hasApiPath = url.endsWith("/v1") && httpStatus === 404;
  return `${url}: ${hasApiPath ? "HTTP 404: remove /v1 from the address, because the client adds it" : message}`;
}

export function describeUnreachable(failure: NodeFailure | undefined): string {
  // Browsers hide the cause of a network error from the page.
  const hint =
    IS_PAGE && !IS_NODE
      ? "Is this page's origin listed in `http-origins` on the nodes?"
      : "Is the node running? Set LEASEHOLD_HTTP to use another, or start one with `leasehold dev`";
  const cause = failure === undefined ? TIMED_OUT.message : describeFailure(failure);
  return `no node is available (${cause})${failure?.severity === BAD_RESPONSE ? "" : `. ${hint}`}`;
}
