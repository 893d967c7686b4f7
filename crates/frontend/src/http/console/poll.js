// @generated from console/src by console/build.js. Do not edit.
import { call, signInReason, readCredential, ApiError } from "./api.js";
import { useEffect, useRef, useState } from "./hooks.js";
import { recordNamespaces } from "./namespaces.js";
const UNREACHABLE_MESSAGE = "node unreachable";
const ACCESS_DENIED_MESSAGE = "your token has no access to this namespace: choose another one above";
export const FAN_OUT_POLL_MS = 10_000;
const BACKOFF_MS_MAX = 30_000;
const REFRESH_DELAY_MS = 500;
const refreshEvents = new EventTarget();
export const refreshAll = () => void refreshEvents.dispatchEvent(new Event("refresh"));
document.addEventListener("visibilitychange", () => document.hidden || refreshAll());
addEventListener("online", refreshAll);
function describeError(error) {
 if (!(error instanceof ApiError))
  return UNREACHABLE_MESSAGE;
 return error.reason === "ACCESS_DENIED" ? ACCESS_DENIED_MESSAGE : error.message;
}
export function usePoll(path, body, intervalMs, options = {}) {
 const { load = call, heartbeatTimeoutMs } = options;
 const key = body ? JSON.stringify(body) : "";
 const token = readCredential.use();
 const [state, setState] = useState({ key, fetchedAt: 0 });
 const refresh = useRef(() => { });
 const isSignInRequired = !!signInReason.use();
 useEffect(() => {
  if (isSignInRequired)
   setState({ key, fetchedAt: 0, error: "sign-in required" });
 }, [isSignInRequired]);
 useEffect(() => {
  if (!key)
   return;
  const controller = new AbortController();
  let timer = 0;
  let failures = 0;
  let isInFlight = false;
  let isRefreshPending = false;
  const isObsolete = () => controller.signal.aborted || token !== readCredential.value;
  const poll = async () => {
   clearTimeout(timer);
   isRefreshPending = isInFlight;
   if (isInFlight || document.hidden || isObsolete())
    return;
   isInFlight = true;
   const startedAt = performance.now();
   let delayMs = intervalMs;
   try {
    const data = await load(path, JSON.parse(key), token, controller.signal, heartbeatTimeoutMs);
    if (isObsolete())
     return;
    setState({ key, data, fetchedAt: performance.now() });
    recordNamespaces(data);
    if (failures)
     refreshAll();
    failures = 0;
    if (!heartbeatTimeoutMs)
     delayMs = Math.max(intervalMs, 9 * (performance.now() - startedAt));
   }
   catch (error) {
    if (isObsolete())
     return;
    const needsSignIn = error instanceof ApiError && error.status === 401;
    if (needsSignIn)
     signInReason.value = error.message;
    const message = needsSignIn ? "sign-in required" : describeError(error);
    const isUnreachable = !(error instanceof ApiError);
    setState((before) => ({ ...(before.key === key && !needsSignIn ? before : { key, fetchedAt: 0 }), error: message, isUnreachable }));
    delayMs = Math.min(BACKOFF_MS_MAX, intervalMs * 2 ** ++failures);
   }
   finally {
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
 const { data, fetchedAt, error, isUnreachable = false } = state.key === key ? state : { key, fetchedAt: 0 };
 return { data, fetchedAt, queryKey: key, error, isUnreachable, refresh: () => refresh.current() };
}
