/**
 * The timer functions, captured at load time like the clocks below. An application's tests may install fake timers, which would otherwise
 * stop renewals.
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

/** Whether this code runs in a web page, or in a test environment that emulates one. */
export const IS_PAGE = "document" in globalThis;

/** Whether this is Node.js itself. Deno and Bun also set `process.versions.node`. */
export const IS_NODE = globalThis.process?.versions?.node !== undefined && !("Deno" in globalThis) && !("Bun" in globalThis);

const { performance } = globalThis;
const monotonicNow = performance.now;

/** Returns the monotonic time in milliseconds. This clock may stop while the machine is suspended. */
export function monotonic(): number {
  return monotonicNow.call(performance);
}

/** Returns the wall clock time in milliseconds. */
export const wall = Date.now;
