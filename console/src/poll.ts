import { call, signInReason, readCredential, ApiError } from "./api.js";
import { useEffect, useRef, useState } from "./hooks.js";
import { recordNamespaces } from "./namespaces.js";

export interface Poll<T> {
  /** The latest response to the current query. Never a response to a previous query. */
  data?: T | undefined;
  /** When `data` was received, as a `performance.now()` timestamp. */
  fetchedAt: number;
  /** The serialized request body, which identifies the query. */
  queryKey: string;
  /** The error message if the last request failed. */
  error?: string | undefined;
  /** Whether the last request failed without a response. */
  isUnreachable: boolean;
  refresh: () => void;
}

const UNREACHABLE_MESSAGE = "node unreachable";
const ACCESS_DENIED_MESSAGE = "your token has no access to this namespace: choose another one above";
/** The interval for endpoints that make the node query all its peers. */
export const FAN_OUT_POLL_MS = 10_000;
const BACKOFF_MS_MAX = 30_000;
/** Delay before the next request if a refresh was requested while one was in flight. */
const REFRESH_DELAY_MS = 500;

/** A `refresh` event on this target makes all polls refresh immediately. */
const refreshEvents = new EventTarget();
export const refreshAll = () => void refreshEvents.dispatchEvent(new Event("refresh"));
document.addEventListener("visibilitychange", () => document.hidden || refreshAll());
addEventListener("online", refreshAll);

interface PollState<T> {
  key: string;
  data?: T;
  fetchedAt: number;
  error?: string;
  isUnreachable?: boolean;
}

function describeError(error: unknown): string {
  if (!(error instanceof ApiError)) return UNREACHABLE_MESSAGE;
  return error.reason === "ACCESS_DENIED" ? ACCESS_DENIED_MESSAGE : error.message;
}

interface PollOptions<T> {
  /** Replaces the single request, for a result that takes several. */
  load?: typeof call<T>;
  /** Detects an unresponsive node: a request fails after this time, and a slow response does not delay the next request. */
  heartbeatTimeoutMs?: number;
}

/**
 * Polls an endpoint while the page is visible. Does nothing if `body` is undefined. The last response is kept, however old, until a new one
 * arrives, the query changes or a sign-in is required.
 */
export function usePoll<T extends object>(path: string, body: object | undefined, intervalMs: number, options: PollOptions<T> = {}): Poll<T> {
  const { load = call<T>, heartbeatTimeoutMs } = options;
  const key = body ? JSON.stringify(body) : "";
  const token = readCredential.use();
  const [state, setState] = useState<PollState<T>>({ key, fetchedAt: 0 });
  const refresh = useRef(() => {});
  // Another poll may be rejected first, and the sign-in may complete before this one has sent its next request.
  const isSignInRequired = !!signInReason.use();
  useEffect(() => {
    if (isSignInRequired) setState({ key, fetchedAt: 0, error: "sign-in required" });
  }, [isSignInRequired]);
  useEffect(() => {
    if (!key) return;
    const controller = new AbortController();
    let timer = 0;
    let failures = 0;
    let isInFlight = false;
    let isRefreshPending = false;
    const isObsolete = () => controller.signal.aborted || token !== readCredential.value;
    const poll = async () => {
      clearTimeout(timer);
      isRefreshPending = isInFlight;
      if (isInFlight || document.hidden || isObsolete()) return;
      isInFlight = true;
      const startedAt = performance.now();
      let delayMs = intervalMs;
      try {
        const data = await load(path, JSON.parse(key), token, controller.signal, heartbeatTimeoutMs);
        if (isObsolete()) return;
        setState({ key, data, fetchedAt: performance.now() });
        recordNamespaces(data);
        // The node has recovered, so wake the other polls, which may also be backing off.
        if (failures) refreshAll();
        failures = 0;
        // Poll expensive queries less often, so that a request is in flight at most a tenth of the time.
        if (!heartbeatTimeoutMs) delayMs = Math.max(intervalMs, 9 * (performance.now() - startedAt));
      } catch (error) {
        if (isObsolete()) return;
        const needsSignIn = error instanceof ApiError && error.status === 401;
        if (needsSignIn) signInReason.value = error.message;
        const message = needsSignIn ? "sign-in required" : describeError(error);
        const isUnreachable = !(error instanceof ApiError);
        // Drop the data before a sign-in, because the next token may have access to other namespaces.
        setState((before) => ({ ...(before.key === key && !needsSignIn ? before : { key, fetchedAt: 0 }), error: message, isUnreachable }));
        delayMs = Math.min(BACKOFF_MS_MAX, intervalMs * 2 ** ++failures);
      } finally {
        isInFlight = false;
      }
      timer = setTimeout(poll, isRefreshPending && !failures ? REFRESH_DELAY_MS : delayMs);
    };
    refresh.current = poll;
    refreshEvents.addEventListener("refresh", poll);
    poll();
    return () => {
      clearTimeout(timer);
      controller.abort();
      refreshEvents.removeEventListener("refresh", poll);
    };
  }, [path, key, intervalMs, token]);
  const { data, fetchedAt, error, isUnreachable = false }: PollState<T> = state.key === key ? state : { key, fetchedAt: 0 };
  return { data, fetchedAt, queryKey: key, error, isUnreachable, refresh: () => refresh.current() };
}
