/**
 * Where this program runs, and its timers and clocks as they were when this module was loaded: tests put others in their place,
 * and then no lock would be renewed.
 */
export const { setTimeout, clearTimeout } = globalThis;

export type Timer = ReturnType<typeof setTimeout>;

/** Lets the process exit before the timer fires. */
export function unref(timer: Timer): void {
  if (typeof timer === "number") (globalThis as { Deno?: { unrefTimer(id: number): void } }).Deno?.unrefTimer(timer);
  else timer.unref?.();
}

/** Starts a timer that does not keep the process alive. */
export function setBackgroundTimeout(action: () => void, ms: number): Timer {
  const timer = setTimeout(action, ms);
  unref(timer);
  return timer;
}

/** Whether this is a web page, also one that a test imitates. */
export const IS_PAGE = "document" in globalThis;

/** Deno and Bun say that they are Node.js, too. */
export const IS_NODE = globalThis.process?.versions?.node !== undefined && !("Deno" in globalThis) && !("Bun" in globalThis);

const [performance, wallNow] = [globalThis.performance, Date.now];
const monotonicNow = performance.now;

/** Milliseconds that never go back, but may stand still while the machine sleeps. */
export function monotonic(): number {
  return monotonicNow.call(performance);
}

/** The time of day, in milliseconds. */
export function wall(): number {
  return wallNow();
}
