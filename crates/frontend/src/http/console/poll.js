import { call, locked, reader, Refusal } from "./api.js";
import { useEffect, useRef, useState } from "./hooks.js";
import { keepNamespace } from "./route.js";
export const SILENT = "node unreachable";
const NO_RIGHT = "your token has no access to this namespace: choose another one above";
const PAUSE_MS_MAX = 30_000;
const SOON_MS = 500;
const wake = new EventTarget();
export const askAgain = () => void wake.dispatchEvent(new Event("again"));
document.addEventListener("visibilitychange", () => document.hidden || askAgain());
addEventListener("online", askAgain);
function inWords(error) {
 if (!(error instanceof Refusal))
  return SILENT;
 return error.reason === "ACCESS_DENIED" ? NO_RIGHT : error.message;
}
export function usePoll(path, body, everyMs) {
 const key = body ? JSON.stringify(body) : "";
 const token = reader.use();
 const [state, set] = useState({ key, at: 0 });
 const again = useRef(() => { });
 useEffect(() => {
  if (!key)
   return;
  const ended = new AbortController();
  let timer = 0;
  let failures = 0;
  let isAsking = false;
  let isWanted = false;
  const isOver = () => ended.signal.aborted || token !== reader.value;
  const ask = async () => {
   clearTimeout(timer);
   isWanted = isAsking;
   if (isAsking || document.hidden || isOver())
    return;
   isAsking = true;
   const began = performance.now();
   let pause = everyMs;
   try {
    const asked = JSON.parse(key);
    const data = await call(path, asked, token, ended.signal);
    if (isOver())
     return;
    set({ key, data, at: performance.now() });
    if (asked.namespace)
     keepNamespace(asked.namespace);
    if (failures)
     askAgain();
    failures = 0;
    pause = Math.max(everyMs, 9 * (performance.now() - began));
   }
   catch (error) {
    if (isOver())
     return;
    const isLocked = error instanceof Refusal && error.status === 401;
    if (isLocked)
     locked.value = error.message;
    const message = isLocked ? "sign-in required" : inWords(error);
    set((before) => ({ ...(before.key === key ? before : { key, at: 0 }), error: message }));
    pause = Math.min(PAUSE_MS_MAX, everyMs * 2 ** ++failures);
   }
   finally {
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
 const { data, at, error } = state.key === key ? state : { key, at: 0 };
 return { data, at, of: key, error, again: () => again.current() };
}
