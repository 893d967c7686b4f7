import { onAbort } from "./abort.js";
import { clearTimeout, setTimeout } from "./runtime.js";

/** Resolves after `ms`, when one of the signals aborts, or when `event` resolves. */
export function sleep(ms: number, signals: readonly (AbortSignal | undefined)[], event?: Promise<void>): Promise<void> {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      for (const unsubscribe of listeners) unsubscribe?.();
      resolve();
    };
    const timer = setTimeout(end, ms);
    const listeners = signals.map((signal) => signal && onAbort(signal, end));
    void event?.then(end);
  });
}
