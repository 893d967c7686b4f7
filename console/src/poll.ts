import { call, signInReason, readCredential, ApiError } from "./api.js";
import { useEffect, useRef, useState } from "./hooks.js";
import { rememberNamespace } from "./route.js";

export interface Poll<T> {
  /** The newest answer to this question, never one to another. */
  data?: T | undefined;
  /** When `data` was true, by `performance.now()`. */
  at: number;
  /** The question. */
  queryKey: string;
  /** Why there is no newer answer. */
  error?: string | undefined;
  refresh: () => void;
}

export const UNREACHABLE_MESSAGE = "node unreachable";
const ACCESS_DENIED_MESSAGE = "your token has no access to this namespace: choose another one above";
const BACKOFF_MS_MAX = 30_000;
/** Between an answer and the next question, if something has happened meanwhile. */
const REFRESH_DELAY_MS = 500;

/** Tells all polls to ask at once. */
const refreshEvents = new EventTarget();
export const refreshAll = () => void refreshEvents.dispatchEvent(new Event("refresh"));
document.addEventListener("visibilitychange", () => document.hidden || refreshAll());
addEventListener("online", refreshAll);

/** What is known of one question. */
interface PollState<T> {
  key: string;
  data?: T;
  at: number;
  error?: string;
}

function describeError(error: unknown): string {
  if (!(error instanceof ApiError)) return UNREACHABLE_MESSAGE;
  return error.reason === "ACCESS_DENIED" ? ACCESS_DENIED_MESSAGE : error.message;
}

/**
 * Asks a node again and again while the page is seen. Without a `body` it asks nothing. What was answered stays until the next answer,
 * however old it gets, but not when the question changes.
 */
export function usePoll<T>(path: string, body: object | undefined, intervalMs: number): Poll<T> {
  const key = body ? JSON.stringify(body) : "";
  const token = readCredential.use();
  const [state, setState] = useState<PollState<T>>({ key, at: 0 });
  const refresh = useRef(() => {});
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
        const request = JSON.parse(key);
        const data = await call<T>(path, request, token, controller.signal);
        if (isObsolete()) return;
        setState({ key, data, at: performance.now() });
        if (request.namespace) rememberNamespace(request.namespace);
        // The other polls may have given up for a while, too.
        if (failures) refreshAll();
        failures = 0;
        // What costs a node much is asked for less often.
        delayMs = Math.max(intervalMs, 9 * (performance.now() - startedAt));
      } catch (error) {
        if (isObsolete()) return;
        const needsSignIn = error instanceof ApiError && error.status === 401;
        if (needsSignIn) signInReason.value = error.message;
        const message = needsSignIn ? "sign-in required" : describeError(error);
        setState((before) => ({ ...(before.key === key ? before : { key, at: 0 }), error: message }));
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
  const { data, at, error }: PollState<T> = state.key === key ? state : { key, at: 0 };
  return { data, at, queryKey: key, error, refresh: () => refresh.current() };
}
