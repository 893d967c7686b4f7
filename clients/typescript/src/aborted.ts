const listeners = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Calls `act` when the signal aborts, until the function that it returns is called. Many waits may share one signal, and
 * Node.js takes more than ten listeners for a leak. So there is one for all.
 */
export function onAbort(signal: AbortSignal, act: () => void): () => void {
  let acts = listeners.get(signal);
  if (acts === undefined) {
    const all = new Set<() => void>();
    signal.addEventListener("abort", () => {
      for (const each of [...all]) each();
    });
    listeners.set(signal, all);
    acts = all;
  }
  acts.add(act);
  return () => void acts.delete(act);
}

/** Whether the signal has aborted as `AbortSignal.timeout` does. That limits queueing, and does not cancel a first attempt. */
export function isTimeout(signal: AbortSignal | undefined): boolean {
  return signal?.aborted === true && signal.reason?.name === "TimeoutError";
}
