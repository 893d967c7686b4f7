const listeners = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Calls `callback` when the signal aborts, and returns a function that unsubscribes. All callbacks share one event listener, because many
 * acquires may use the same signal and Node.js warns of a leak above ten listeners.
 */
export function onAbort(signal: AbortSignal, callback: () => void): () => void {
  let callbacks = listeners.get(signal);
  if (callbacks === undefined) {
    const created = new Set<() => void>();
    signal.addEventListener("abort", () => {
      for (const listener of [...created]) listener();
    });
    listeners.set(signal, created);
    callbacks = created;
  }
  callbacks.add(callback);
  return () => void callbacks.delete(callback);
}

/**
 * Returns whether the signal was aborted by a timeout, as with `AbortSignal.timeout`. A timeout only limits queueing; it does not cancel
 * the first attempt.
 */
export function isTimeout(signal: AbortSignal | undefined): boolean {
  return signal?.aborted === true && signal.reason?.name === "TimeoutError";
}
