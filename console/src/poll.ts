import { call, locked, reader, Refusal } from "./api.js";
import { useEffect, useRef, useState } from "./hooks.js";
import { keepNamespace } from "./route.js";

export interface Poll<T> {
  /** The newest answer to this question, never one to another. */
  data?: T | undefined;
  /** When `data` was true, by `performance.now()`. */
  at: number;
  /** The question. */
  of: string;
  /** Why there is no newer answer. */
  error?: string | undefined;
  again: () => void;
}

export const SILENT = "node unreachable";
const NO_RIGHT = "your token has no access to this namespace: choose another one above";
const PAUSE_MS_MAX = 30_000;
/** Between an answer and the next question, if something has happened meanwhile. */
const SOON_MS = 500;

/** Tells all polls to ask at once. */
const wake = new EventTarget();
export const askAgain = () => void wake.dispatchEvent(new Event("again"));
document.addEventListener("visibilitychange", () => document.hidden || askAgain());
addEventListener("online", askAgain);

/** What is known of one question. */
interface Known<T> {
  key: string;
  data?: T;
  at: number;
  error?: string;
}

function inWords(error: unknown): string {
  if (!(error instanceof Refusal)) return SILENT;
  return error.reason === "ACCESS_DENIED" ? NO_RIGHT : error.message;
}

/**
 * Asks a node again and again while the page is seen. Without a `body` it asks nothing. What was answered stays until the next answer,
 * however old it gets, but not when the question changes.
 */
export function usePoll<T>(path: string, body: object | undefined, everyMs: number): Poll<T> {
  const key = body ? JSON.stringify(body) : "";
  const token = reader.use();
  const [state, set] = useState<Known<T>>({ key, at: 0 });
  const again = useRef(() => {});
  useEffect(() => {
    if (!key) return;
    const ended = new AbortController();
    let timer = 0;
    let failures = 0;
    let isAsking = false;
    let isWanted = false;
    const isOver = () => ended.signal.aborted || token !== reader.value;
    const ask = async () => {
      clearTimeout(timer);
      isWanted = isAsking;
      if (isAsking || document.hidden || isOver()) return;
      isAsking = true;
      const began = performance.now();
      let pause = everyMs;
      try {
        const asked = JSON.parse(key);
        const data = await call<T>(path, asked, token, ended.signal);
        if (isOver()) return;
        set({ key, data, at: performance.now() });
        if (asked.namespace) keepNamespace(asked.namespace);
        // The other polls may have given up for a while, too.
        if (failures) askAgain();
        failures = 0;
        // What costs a node much is asked for less often.
        pause = Math.max(everyMs, 9 * (performance.now() - began));
      } catch (error) {
        if (isOver()) return;
        const isLocked = error instanceof Refusal && error.status === 401;
        if (isLocked) locked.value = error.message;
        const message = isLocked ? "sign-in required" : inWords(error);
        set((before) => ({ ...(before.key === key ? before : { key, at: 0 }), error: message }));
        pause = Math.min(PAUSE_MS_MAX, everyMs * 2 ** ++failures);
      } finally {
        isAsking = false;
      }
      timer = setTimeout(ask, isWanted && !failures ? SOON_MS : pause);
    };
    again.current = ask;
    wake.addEventListener("again", ask);
    ask();
    return () => {
      clearTimeout(timer);
      ended.abort();
      wake.removeEventListener("again", ask);
    };
  }, [path, key, everyMs, token]);
  const { data, at, error }: Known<T> = state.key === key ? state : { key, at: 0 };
  return { data, at, of: key, error, again: () => again.current() };
}
