const listeners = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Calls `act` when the signal aborts, until the function that it returns is called. Many waits may share one signal, and
 * Node.js takes more than ten listeners for a leak. So there is one for all.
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

/** Whether the signal has aborted as `AbortSignal.timeout` does. That limits queueing, and does not cancel a first attempt. */
export function isTimeout(signal: AbortSignal | undefined): boolean {
  return signal?.aborted === true && signal.reason?.name === "TimeoutError";
}
